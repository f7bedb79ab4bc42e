package foldgen

import (
	"fmt"
	"go/doc"
	"strings"
	"unicode/utf8"

	"github.com/dave/jennifer/jen"
)

// types writes the table's types. Their comments also cover the functions that return or take them.
func (e *emitter) types(g *jen.Group) {
	key, hooks := e.name("*Key"), e.name("*Hooks")
	where, from := fmt.Sprintf("bucket %q", e.Bucket), fmt.Sprintf("a fold. Call %s before Builder.Start to get one", e.name("Register*"))
	if e.From != "" {
		where, from = fmt.Sprintf("the projection of stream %q", e.From), "that projection"
	}
	comment(g, fmt.Sprintf("%s is the key %q in %s.", key, e.Key(), where))
	g.Id(key).Add(e.keyStruct())

	comment(g, fmt.Sprintf("%s reads rows from %s.", e.name("*Table"), from))
	if text := e.synopsis(); text != "" {
		comment(g, text)
	}
	g.Add(e.id("*Table")).Struct(jen.Op("*").Add(e.keyedValue(e.tableType())))
	if e.From == "" {
		comment(g, e.name("*Writer")+" writes rows to a bucket; it needs no fold, and is safe for concurrent use.")
		g.Add(e.id("*Writer")).Struct(jen.Op("*").Add(e.keyedValue(e.writerType())))
	}

	g.Add(e.id("*Row")).Op("=").Add(e.keyedValue("Row"))
	g.Add(e.id("*Rows")).Op("=").Add(e.keyedValue("Rows"))
	g.Add(e.id("*Event")).Op("=").Add(e.keyedValue("Event"))
	g.Add(e.id("*Rev")).Op("=").Add(e.keyed("Rev"))
	g.Add(e.id("*Prefix")).Op("=").Add(e.keyed("Prefix"))
	g.Add(e.id("*Option")).Op("=").Add(fold("TableOption"))

	comment(g, fmt.Sprintf("%s are called by the fold. Embed %s, or use %s, whose funcs may be nil.",
		hooks, e.name("Unimplemented*Hooks"), e.name("*HookFuncs")))
	ctx := jen.Qual("context", "Context")
	g.Id(hooks).Interface(
		e.id("Load*").Params(ctx, e.id("*Rows")).Error().Comment("// once, before the first apply: the rows on disk"),
		e.id("Apply*").Params(ctx, jen.Index().Add(e.id("*Event"))).Error().Comment("// each batch, in revision order, before its commit"),
		e.id("mustEmbedUnimplemented*Hooks").Params(),
	)
	g.Add(e.id("*HookFuncs")).Add(e.keyedValue("Hooks"))
	g.Add(e.id("Unimplemented*Hooks")).Struct()
}

// synopsis returns the first sentence of the message's comment, wrapped at spaces.
func (e *emitter) synopsis() string {
	words := []string{"x"}                                                                                          // Synopsis returns nothing for a heading, a list, or text that begins with "Author"
	for line := range strings.Lines(strings.TrimSpace(strings.TrimLeft(string(e.message.Comments.Leading), "*"))) { // of /** */
		if strings.TrimSpace(line) == "" {
			break
		}
		words = append(words, strings.Fields(line)...)
	}
	var text strings.Builder
	width := 0
	for _, word := range strings.Fields(new(doc.Package).Synopsis(strings.Join(words, " ")))[1:] {
		n := utf8.RuneCountInString(word)
		if width > 0 && width+n > lineWidth {
			text.WriteByte('\n')
			width = 0
		}
		text.WriteString(word + " ")
		width += n + 1
	}
	return text.String()
}

// keyStruct returns the type of the key. Adjacent variables of one type share a line.
func (e *emitter) keyStruct() *jen.Statement {
	var lines []jen.Code
	for run := range e.runs(len(e.Vars)) {
		var names []jen.Code
		for _, i := range run {
			names = append(names, jen.Id(e.Vars[i].GoName))
		}
		lines = append(lines, jen.List(names...).Add(e.goType(run[0])))
	}
	if len(lines) == 1 {
		return jen.Op("struct").Values(lines[0])
	}
	return jen.Struct(lines...)
}

// tableType and writerType return the names of the embedded runtime types.
func (e *emitter) tableType() string {
	if !e.Ordered() {
		return "UnorderedTable"
	}
	return "Table"
}

func (e *emitter) writerType() string {
	if e.KeyOnly() {
		return "KeyedWriter"
	}
	return "Writer"
}

// handles writes the functions that return a table and a writer. A projected table has neither.
func (e *emitter) handles() {
	if e.From != "" {
		return
	}
	register := "Register" // not RegisterAs: for its type parameter the compiler generates every method of the table twice more
	if !e.Ordered() {
		register = "RegisterUnordered"
	}
	e.Func().Add(e.id("Register*")).Params(jen.Id("b").Op("*").Add(fold("Builder")), jen.Id("opts_").Op("...").Add(e.id("*Option"))).
		Params(e.id("*Table"), jen.Error()).Block(
		jen.List(jen.Id("t"), jen.Err()).Op(":=").Add(fold(register)).Call(jen.Id("b"), e.id("*Desc"), jen.Id("opts_").Op("...")),
		jen.Return(e.id("*Table").Values(jen.Id("t")), jen.Err()),
	)
	e.Func().Add(e.id("New*Writer")).Params(jen.Id("b").Add(fold("Bucket")), jen.Id("opts_").Op("...").Add(fold("WriterOption"))).
		Add(e.id("*Writer")).Block(
		jen.Return(e.id("*Writer").Values(fold("New"+e.writerType()).Call(jen.Id("b"), e.id("*Desc"), jen.Id("opts_").Op("...")))),
	)
}

// hooks writes the option that registers hooks.
func (e *emitter) hooks() {
	e.Func().Add(e.id("With*Hooks")).Params(jen.Id("h").Add(e.id("*Hooks"))).Add(e.id("*Option")).Block(
		jen.Return(fold("HooksOf").Types(e.id("*HookFuncs")).Call(
			jen.Id("h"), e.id("*Hooks").Dot(e.name("Load*")), e.id("*Hooks").Dot(e.name("Apply*")))),
	)
}

// hookFunc writes the method of the HookFuncs type that calls one of its funcs.
func (e *emitter) hookFunc(field, arg string, argType *jen.Statement) {
	e.Func().Params(jen.Id("h").Add(e.id("*HookFuncs"))).Add(e.id(field+"*")).
		Params(jen.Id("ctx").Qual("context", "Context"), jen.Id(arg).Add(argType)).Error().Block(
		jen.Return(fold("CallHook").Call(jen.Id("ctx"), jen.Id("h").Dot(field), jen.Id(arg))),
	)
}

// methods writes the short methods, most of which fit on a line.
func (e *emitter) methods() {
	e.Line()
	comment(e.Group, e.name("Parse*")+" parses one entry of the bucket. It needs no fold.")
	e.Func().Add(e.id("Parse*")).Params(jen.Id("r").Add(fold("RawEntry"))).Params(e.id("*Event"), jen.Op("*").Add(fold("Rejection"))).
		Add(oneLine(jen.Return(e.id("*Desc").Dot("Parse").Call(jen.Id("r")))))
	e.Func().Params(jen.Id("k").Add(e.id("*Key"))).Id("String").Params().String().Add(oneLine(jen.Return(fold("KeyString").Call(jen.Id("k")))))
	e.Func().Params(jen.Id("t").Add(e.id("*Table"))).Id("At").Params(jen.Id("s").Op("*").Add(fold("Snapshot"))).Add(e.id("*Table")).
		Add(oneLine(jen.Return(e.id("*Table").Values(jen.Id("t").Dot(e.tableType()).Dot("At").Call(jen.Id("s"))))))

	ctx := jen.Qual("context", "Context")
	none, funcs := e.id("Unimplemented*Hooks"), e.id("*HookFuncs")
	e.Func().Params(none).Add(e.id("Load*")).Params(ctx, e.id("*Rows")).Error().Add(oneLine(jen.Return(jen.Nil())))
	e.Func().Params(none).Add(e.id("Apply*")).Params(ctx, jen.Index().Add(e.id("*Event"))).Error().Add(oneLine(jen.Return(jen.Nil())))
	e.Func().Params(none).Add(e.id("mustEmbedUnimplemented*Hooks")).Params().Block()
	e.Func().Params(funcs).Add(e.id("mustEmbedUnimplemented*Hooks")).Params().Block()
	e.hookFunc("Load", "rows", e.id("*Rows"))
	e.hookFunc("Apply", "events", jen.Index().Add(e.id("*Event")))
}
