package foldgen

import (
	"fmt"
	"go/doc"
	"strings"
	"unicode/utf8"

	"github.com/dave/jennifer/jen"
)

// types writes the table's types.
func (e *emitter) types(g *jen.Group) {
	key := e.name("*Key")
	where := fmt.Sprintf("bucket %q", e.Bucket)
	open := "the schema of " + where + " to fold.Open"
	if e.From != "" {
		where, open = fmt.Sprintf("the projection of stream %q", e.From), "this package's Project function to fold.OpenProjection"
	}
	comment(g, fmt.Sprintf("%s is the key %q in %s.", key, e.Key(), where))
	g.Id(key).Add(e.keyStruct())

	e.describe(g, "*Table reads this node's rows, also while the server is down. It is safe for concurrent use.",
		"To get one, pass "+open+", and use Tables.* of the result.",
		"The embedded table has more methods, such as Has, Keys, First, Last and Rejected.")
	if text := e.synopsis(); text != "" {
		comment(g, text)
	}
	g.Add(e.id("*Table")).Struct(jen.Op("*").Add(e.keyedValue(e.tableType())))
	if e.From == "" {
		e.describe(g, "*Writer writes rows to the bucket. It is safe for concurrent use.",
			"After fold.Open, Tables.* has its methods, and a write returns once reads on this node see it.")
		g.Add(e.id("*Writer")).Struct(jen.Op("*").Add(e.keyedValue(e.writerType())))
	}

	e.describe(g,
		"*Row is a row with its Key, Value, Rev, Time and Expires. Stale is set if a newer value was rejected.")
	g.Add(e.id("*Row")).Op("=").Add(e.keyedValue("Row"))
	e.describe(g, "*Rows yields each *Row with an error, which you must check.")
	g.Add(e.id("*Rows")).Op("=").Add(e.keyedValue("Rows"))
	e.describe(g, "*Event is a change of the row at Key. New is its value, which is shared: don't change it.",
		"The other fields are Op, Gone, Rev, Time, Reason and Hydrating. The method Old returns the value before.",
		"For an apply hook, use fold.Follow and fold.Events with *Desc. There, a nil New means the row is gone.")
	g.Add(e.id("*Event")).Op("=").Add(e.keyedValue("Event"))
	e.describe(g, "*Rev is the revision of one row, for a conditional write. It has Seq, Key, KeyString and String.")
	g.Add(e.id("*Rev")).Op("=").Add(e.keyed("Rev"))
	e.describe(g, "*Prefix selects rows by the first parts of their keys; see *All.")
	g.Add(e.id("*Prefix")).Op("=").Add(e.keyed("Prefix"))
	e.describe(g, "*Option configures the table for a program that uses package runtime directly.")
	g.Add(e.id("*Option")).Op("=").Add(fold("TableOption"))

	e.describe(g, "*Hooks is for With*Hooks; see also fold.Follow. Implement both methods, or use *HookFuncs.")
	ctx := jen.Qual("context", "Context")
	g.Add(e.id("*Hooks")).Interface(
		e.id("Load*").Params(ctx, e.id("*Rows")).Error().
			Comment("// the rows on disk, before the first apply; it can't reject one"),
		e.id("Apply*").Params(ctx, jen.Index().Add(e.id("*Event"))).Error().
			Comment("// the changes, in revision order, before they are committed"),
	)
	e.describe(g, "*HookFuncs implements *Hooks with two functions. Either may be nil.")
	g.Add(e.id("*HookFuncs")).Add(e.keyedValue("Hooks"))
	e.describe(g, "Unimplemented*Hooks implements *Hooks with methods that do nothing. Avoid embedding it:",
		"it hides a missing or misspelt method from the compiler. Without Load*, a restart skips the stored rows.")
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
	register := "Register"
	if !e.Ordered() {
		register = "RegisterUnordered"
	}
	e.doc("Register* adds the table to a builder that has not started. With fold.Open it is not needed.")
	e.Func().Add(e.id("Register*")).Params(jen.Id("b").Op("*").Add(fold("Builder")), jen.Id("opts").Op("...").Add(e.id("*Option"))).
		Params(e.id("*Table"), jen.Error()).Block(
		jen.List(jen.Id("t"), jen.Err()).Op(":=").Add(fold(register)).Call(jen.Id("b"), e.id("*Desc"), jen.Id("opts").Op("...")),
		jen.Return(e.id("*Table").Values(jen.Id("t")), jen.Err()),
	)
	e.doc("New*Writer returns a writer for a program without a local copy. Its writes wait for no node.")
	e.Func().Add(e.id("New*Writer")).Params(jen.Id("b").Add(fold("Bucket")), jen.Id("opts").Op("...").Add(fold("WriterOption"))).
		Add(e.id("*Writer")).Block(
		jen.Return(e.id("*Writer").Values(fold("New"+e.writerType()).Call(jen.Id("b"), e.id("*Desc"), jen.Id("opts").Op("...")))),
	)
}

// hooks writes the option that registers hooks, and the methods of the two types that implement them.
func (e *emitter) hooks() {
	e.doc("With*Hooks sets the table's hooks. For fold.Open, pass the result to fold.UseHooks.")
	e.Func().Add(e.id("With*Hooks")).Params(jen.Id("h").Add(e.id("*Hooks"))).Add(e.id("*Option")).Block(
		jen.Return(fold("HooksOf").Types(e.id("*HookFuncs")).Call(
			jen.Id("h"), e.id("*Hooks").Dot(e.name("Load*")), e.id("*Hooks").Dot(e.name("Apply*")))),
	)

	ctx := jen.Qual("context", "Context")
	none := e.id("Unimplemented*Hooks")
	e.doc("Load* does nothing.")
	e.Func().Params(none).Add(e.id("Load*")).Params(ctx, e.id("*Rows")).Error().Add(oneLine(jen.Return(jen.Nil())))
	e.doc("Apply* does nothing.")
	e.Func().Params(none).Add(e.id("Apply*")).Params(ctx, jen.Index().Add(e.id("*Event"))).Error().Add(oneLine(jen.Return(jen.Nil())))
	e.hookFunc("Load", "rows", e.id("*Rows"))
	e.hookFunc("Apply", "events", jen.Index().Add(e.id("*Event")))
}

// hookFunc writes the method of the HookFuncs type that calls one of its funcs.
func (e *emitter) hookFunc(field, arg string, argType *jen.Statement) {
	e.doc(field + "* calls h." + field + ", unless that is nil.")
	e.Func().Params(jen.Id("h").Add(e.id("*HookFuncs"))).Add(e.id(field+"*")).
		Params(jen.Id("ctx").Qual("context", "Context"), jen.Id(arg).Add(argType)).Error().Block(
		jen.Return(fold("CallHook").Call(jen.Id("ctx"), jen.Id("h").Dot(field), jen.Id(arg))),
	)
}

// parseEntry writes the function that parses an entry of the bucket.
func (e *emitter) parseEntry() {
	e.doc("Parse* parses one entry of the bucket. It needs no running node.")
	e.Func().Add(e.id("Parse*")).Params(jen.Id("r").Add(fold("RawEntry"))).Params(e.id("*Event"), jen.Op("*").Add(fold("Rejection"))).
		Add(oneLine(jen.Return(e.id("*Desc").Dot("Parse").Call(jen.Id("r")))))
}
