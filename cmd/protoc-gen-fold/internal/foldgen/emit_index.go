package foldgen

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dave/jennifer/jen"
	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/schema"
)

// indexEnums returns the enums that index methods take.
func (t *table) indexEnums() (enums []*protogen.Enum) {
	for i := range t.Indexes {
		for j := range t.Indexes[i].Fields {
			if e := t.indexEnum(&t.Indexes[i].Fields[j]); e != nil {
				enums = append(enums, e)
			}
		}
	}
	return enums
}

// indexEnum returns the enum of an index field, or nil.
func (t *table) indexEnum(f *schema.IndexField) *protogen.Enum {
	fields := fieldsOn(t.message, f.Path)
	return fields[len(fields)-1].Enum
}

// indexes writes the methods that read the table by its indexes.
func (e *emitter) indexes() {
	for i := range e.Indexes {
		ix := &e.Indexes[i]
		var params []string
		for j := range ix.Fields {
			params = e.addParam(params, ix.Fields[j].GoName())
		}
		what := indexFieldList(ix)
		if ix.Longest() {
			e.matchMethods(ix, params, what)
			continue
		}
		if ix.Unique {
			const doc = "Get%s returns the row with this %s, or a *fold.NotUniqueError if there are several."
			e.indexMethod(ix, params, "GetIndex", fmt.Sprintf(doc, ix.GoName, what)+indexCaveats(ix))
			e.peekUnique(ix, params)
			continue
		}
		rows, order := "rows with this "+what, "key order"
		if len(ix.Fields) == 0 {
			rows = "rows of the table"
		}
		if ix.OrderBy != nil {
			order = "the order of " + ix.OrderBy.Name
		}
		doc := fmt.Sprintf("List%s yields the %s, in %s.", ix.GoName, rows, order)
		e.indexMethod(ix, params, "ListIndex", doc+indexCaveats(ix))
		e.indexMethod(ix, params, "CountIndex", fmt.Sprintf("Count%s returns the number of %s.", ix.GoName, rows))
	}
}

// peekUnique writes the method that reads a unique index from memory.
func (e *emitter) peekUnique(ix *schema.Index, params []string) {
	e.Line()
	comment(e.Group, fmt.Sprintf("Peek%s returns the row of Get%[1]s from memory, as Peek does. It returns false if there are several.", ix.GoName))
	e.Func().Params(jen.Id("t").Add(e.id("*Table"))).Id("Peek"+ix.GoName).ParamsFunc(func(g *jen.Group) {
		for i := range ix.Fields {
			g.Id(params[i]).Add(e.indexType(&ix.Fields[i]))
		}
	}).Params(e.value(), jen.Bool()).BlockFunc(func(g *jen.Group) {
		key := fold("NewIndexKey").Call(e.indexTokens(g, ix.Fields, params, onStack())...)
		g.List(jen.Id("m"), jen.Id("ok")).Op(":=").Add(fold("PeekUnique")).Call(jen.Id("t").Dot(e.tableType()), jen.Lit(ix.Name), key).Assert(e.value())
		g.Return(jen.Id("m"), jen.Id("ok"))
	})
}

// onStack returns room for the tokens of a tuple that needs no allocation.
func onStack() *jen.Statement { return jen.Make(jen.Index().Byte(), jen.Lit(0), jen.Lit(256)) }

// indexMethod writes the method that passes a tuple on to a function of the runtime.
func (e *emitter) indexMethod(ix *schema.Index, params []string, function, doc string) {
	e.Line()
	comment(e.Group, doc)
	args := []jen.Code{jen.Id("ctx"), jen.Id("t").Dot(e.tableType()), jen.Lit(ix.Name)}
	m := e.Func().Params(jen.Id("t").Add(e.id("*Table"))).Id(strings.TrimSuffix(function, "Index") + ix.GoName).ParamsFunc(func(g *jen.Group) {
		g.Id("ctx").Qual("context", "Context")
		for i := range ix.Fields {
			g.Id(params[i]).Add(e.indexType(&ix.Fields[i]))
		}
		if function == "ListIndex" {
			g.Id(indexOptions).Op("...").Add(fold("ReadOption"))
		}
	})
	switch function {
	case "ListIndex":
		m.Qual("iter", "Seq2").Types(e.id("*Row"), jen.Error())
	case "CountIndex":
		m.Params(jen.Uint64(), jen.Error())
	default:
		m.Params(e.id("*Row"), jen.Bool(), jen.Error())
	}
	m.BlockFunc(func(g *jen.Group) {
		args = append(args, fold("NewIndexKey").Call(e.indexTokens(g, ix.Fields, params, jen.Nil())...))
		if function == "ListIndex" {
			args = append(args, jen.Id(indexOptions).Op("..."))
		}
		g.Return(e.keyedValue(function).Call(args...))
	})
}

// maxTokenLines is how many lines the encoding of a tuple may take, for an index's code to be 25 lines at most.
const maxTokenLines = 7

// indexTokens returns the expressions for a tuple's tokens and their encoding error. It adds a statement to g per token,
// or as few as possible if that would exceed maxTokenLines. The tokens are appended to dst.
func (e *emitter) indexTokens(g *jen.Group, fields []schema.IndexField, params []string, dst *jen.Statement) []jen.Code {
	spread := len(fields) > 1 && len(fields) <= maxTokenLines
	declared, failing := false, false
	for i := range fields {
		f := &fields[i]
		after := dst
		if i > 0 {
			after = jen.Append(dst, jen.LitRune('.'))
		}
		switch {
		case f.Enc == keyenc.EncTime && failing:
			g.List(jen.Id("dst"), jen.Err()).Op("=").Add(fold(strings.Replace(indexEncoder(f), "Append", "Then", 1)).
				Call(dst, jen.Err(), jen.Lit(f.Name), jen.Id(params[i])))
		case f.Enc == keyenc.EncTime:
			g.List(jen.Id("dst"), jen.Err()).Op(":=").Add(e.indexToken(f, after, params[i]))
			failing, declared = true, true
		case spread && declared:
			g.Id("dst").Op("=").Add(e.indexToken(f, after, params[i]))
		case spread:
			g.Id("dst").Op(":=").Add(e.indexToken(f, after, params[i]))
			declared = true
		default:
			dst = e.indexToken(f, after, params[i])
			continue
		}
		dst = jen.Id("dst")
	}
	if !failing {
		return []jen.Code{dst, jen.Nil()}
	}
	return []jen.Code{dst, jen.Err()}
}

// indexToken returns the call that appends the field's token to dst.
func (e *emitter) indexToken(f *schema.IndexField, dst *jen.Statement, param string) *jen.Statement {
	args := []jen.Code{dst}
	if f.Enc == keyenc.EncTime {
		args = append(args, jen.Lit(f.Name))
	}
	return fold(indexEncoder(f)).Call(append(args, e.indexArgument(f, param))...)
}

// indexArgument converts a parameter for its encoder.
func (e *emitter) indexArgument(f *schema.IndexField, param string) *jen.Statement {
	if f.Kind == keyenc.KindBytes {
		return jen.Id(param)
	}
	for i := range e.Vars {
		if v := &e.Vars[i]; v.Name == f.Name {
			return canonical(v, jen.Id(param))
		}
	}
	return jen.Id(param)
}

// indexEncoder returns the name of the runtime function that appends the field's token.
func indexEncoder(f *schema.IndexField) string {
	switch {
	case f.IgnoreCase && f.Enc == keyenc.EncHex:
		return "AppendFoldedHex"
	case f.IgnoreCase:
		return "AppendFoldedESC"
	case f.Enc == keyenc.EncHex && f.Kind != keyenc.KindBytes && f.Kind != keyenc.KindString:
		return "AppendHexInt"
	case f.Kind == keyenc.KindDuration:
		return "AppendSpan"
	case f.Kind == keyenc.KindBytes && f.Enc == keyenc.EncHex:
		return "AppendBytesHex"
	case f.Kind == keyenc.KindBytes:
		return "AppendBytesESC"
	}
	return map[keyenc.Encoding]string{
		keyenc.EncESC: "AppendESC", keyenc.EncInt: "AppendInt", keyenc.EncDecimal: "AppendDecimal", keyenc.EncHex: "AppendHex",
		keyenc.EncBool: "AppendBool", keyenc.EncTime: "AppendTime",
	}[f.Enc]
}

// indexType returns the type of a field's parameter.
func (e *emitter) indexType(f *schema.IndexField) *jen.Statement {
	if f.Match == schema.MatchCIDR {
		return jen.Qual("net/netip", "Addr")
	}
	switch f.Kind {
	case keyenc.KindBytes:
		return jen.Index().Byte()
	case keyenc.KindBool:
		return jen.Bool()
	case keyenc.KindInt32:
		return jen.Int32()
	case keyenc.KindInt64:
		return jen.Int64()
	case keyenc.KindUint32:
		return jen.Uint32()
	case keyenc.KindUint64:
		return jen.Uint64()
	case keyenc.KindEnum:
		return ident(e.indexEnum(f).GoIdent)
	case keyenc.KindTimestamp:
		return fold("Time")
	case keyenc.KindDuration:
		return fold("Span")
	}
	return jen.String()
}

// indexOptions is the parameter of ReadOptions.
const indexOptions = "opts"

// indexFieldList names an index's fields in a sentence.
func indexFieldList(ix *schema.Index) string {
	names := make([]string, len(ix.Fields))
	for i := range ix.Fields {
		names[i] = ix.Fields[i].Name
		if ix.Fields[i].Field().IsList() {
			names[i] = "element of " + names[i]
		}
	}
	return inWords(names)
}

// indexCaveats returns what a caller of an index's lookup might not expect. Each sentence follows a line break.
func indexCaveats(ix *schema.Index) (text string) {
	var inList, optional, folded []string
	for i := range ix.Fields {
		f := &ix.Fields[i]
		if f.Repeated {
			inList = append(inList, f.Name)
		}
		if isOptionalScalar(f) {
			optional = append(optional, f.Name)
		}
		if f.IgnoreCase {
			folded = append(folded, f.Name)
		}
	}
	if len(folded) > 0 {
		text += fmt.Sprintf("\nLetter case is ignored in %s.", inWords(folded))
	}
	if len(inList) > 1 {
		text += fmt.Sprintf("\nOne element must have %s together.", inWords(inList))
	}
	if len(optional) > 0 {
		text += fmt.Sprintf("\nAn unset %s is never found, not even by its zero value.", strings.Join(optional, " or "))
	}
	order := ix.OrderBy
	if order == nil {
		return text
	}
	if order.Repeated {
		text += "\nA row is listed once, at the lowest value of its matching elements."
	}
	if order.Kind == keyenc.KindTimestamp && order.Presence {
		text += fmt.Sprintf("\nRows without %s come first. Check it for nil, which AsTime reads as 1970.", order.Name)
	}
	return text
}

// isOptionalScalar reports whether a field that is compared exactly can be unset, although its getter returns a value.
// A field inside an unset message counts as unset.
func isOptionalScalar(f *schema.IndexField) bool {
	fd := f.Field()
	if f.Match != schema.MatchExact || fd.Message() != nil || fd.ContainingMessage().IsMapEntry() {
		return false
	}
	return slices.ContainsFunc(f.Path, func(fd protoreflect.FieldDescriptor) bool {
		return fd.HasPresence() && fd.Cardinality() != protoreflect.Required && !fd.ContainingMessage().IsMapEntry()
	})
}

// inWords joins names as in "a, b and c".
func inWords(names []string) string {
	last := len(names) - 1
	if last <= 0 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:last], ", ") + " and " + names[last]
}
