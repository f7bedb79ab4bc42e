package foldgen

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/dave/jennifer/jen"
	"google.golang.org/protobuf/reflect/protoreflect"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
)

// desc returns the declaration of the table's Desc variable.
func (e *emitter) desc() *jen.Statement {
	fills := e.Bind == foldv1.Bind_BIND_FILL && e.Bound()
	desc := e.id("*Desc").Op("=")
	switch {
	case !e.KeyOnly() && !fills:
		return desc.Add(fold("DescOf")).Call(e.id("Parse*Key"), e.id("*KeyOf"))
	case !e.KeyOnly():
		return desc.Add(fold("FillDescOf")).Call(e.id("Parse*Key"), e.id("*KeyOf"), e.fill())
	}
	return desc.Add(fold("NewDesc")).Call(e.keyedValue("DescConfig").ValuesFunc(func(g *jen.Group) {
		g.Line().Id("ParseKey").Op(":").Add(e.id("Parse*Key"))
		if e.Bound() {
			g.Line().Id("Bound").Op(":").Add(e.bound())
		}
		if fills {
			g.Line().Id("Fill").Op(":").Add(e.fill())
		}
		g.Line()
	}))
}

// key writes the functions that encode a key, parse it, and take it from a message.
func (e *emitter) key() {
	c := newChain(fold("WriteKey").Call(jen.Id("dst"), jen.Lit(strings.Join(e.literals(-1), "."))))
	for i, v := range e.Vars {
		e.write(c, i, canonical(&v, jen.Id("k").Dot(v.GoName)))
		if literals := e.literals(i); len(literals) > 0 {
			c.call("Lit", jen.Lit(strings.Join(literals, ".")))
		}
	}
	if e.Prefix() == "" {
		c.call("EndBare", jen.Len(jen.Id("dst")))
	} else {
		c.call("End")
	}
	e.doc("AppendKey appends the NATS key to dst. It returns an error if a part can't be encoded.")
	e.Func().Params(jen.Id("k").Add(e.id("*Key"))).Id("AppendKey").Params(jen.Id("dst").Index().Byte()).
		Params(jen.Index().Byte(), jen.Error()).Block(c.code)

	e.doc("String returns the NATS key.")
	e.Func().Params(jen.Id("k").Add(e.id("*Key"))).Id("String").Params().String().Add(oneLine(jen.Return(fold("KeyString").Call(jen.Id("k")))))

	e.parseKey()
	if !e.KeyOnly() {
		e.doc("*KeyOf returns the key of a row.")
		e.Func().Add(e.id("*KeyOf")).Params(jen.Id("m").Add(e.value())).Params(e.id("*Key"), jen.Error()).BlockFunc(e.keyOf)
	}
}

// literals are the pattern's literals between variable i and the next one; with i -1, those before the first.
func (e *emitter) literals(i int) []string {
	var literals []string
	after := i < 0
	for _, tok := range e.Pattern {
		switch {
		case tok.Var < 0 && after:
			literals = append(literals, tok.Literal)
		case tok.Var >= 0:
			after = tok.Var == i
		}
	}
	return literals
}

// goType is the type of variable i in the key struct.
func (e *emitter) goType(i int) *jen.Statement {
	switch e.Vars[i].Kind {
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
		return ident(e.fields[i][len(e.fields[i])-1].Enum.GoIdent)
	case keyenc.KindUUID:
		return jen.Index(jen.Lit(16)).Byte()
	case keyenc.KindTimestamp:
		return fold("Time")
	case keyenc.KindDuration:
		return fold("Span")
	}
	return jen.String()
}

// runs groups the first n variables into runs of one Go type.
func (e *emitter) runs(n int) iter.Seq[[]int] {
	return func(yield func([]int) bool) {
		var run []int
		for i := range n {
			if len(run) > 0 && e.typeName(run[0]) != e.typeName(i) {
				if !yield(run) {
					return
				}
				run = nil
			}
			run = append(run, i)
		}
		if len(run) > 0 {
			yield(run)
		}
	}
}

// typeName returns goType as text, for comparing types.
func (e *emitter) typeName(i int) string {
	if e.Vars[i].Kind == keyenc.KindEnum {
		return e.fields[i][len(e.fields[i])-1].Enum.GoIdent.String()
	}
	return fmt.Sprintf("%#v", e.goType(i))
}

// write adds the call that writes variable i, taken from value.
func (e *emitter) write(c *chain, i int, value *jen.Statement) {
	v := &e.Vars[i]
	switch method := encoding(v); method {
	case "Verbatim", "VerbatimTail", "Time", "Span":
		c.call(method, jen.Lit(v.Name), value)
	case "EnumName":
		c.call(method, jen.Lit(v.Name), value.Clone().Dot("Descriptor").Call(), value.Clone().Dot("Number").Call())
	case "Int", "Decimal", "HexInt":
		c.call(integer(method, v.Kind, value))
	default:
		c.call(method, value)
	}
}

// integer is the writer's method for an integer, and the argument as the method takes it.
func integer(encoding string, kind keyenc.Kind, value *jen.Statement) (string, *jen.Statement) {
	own, sign := kind.String(), "Int"
	if kind == keyenc.KindEnum {
		own = "int32"
	}
	if kind == keyenc.KindUint32 || kind == keyenc.KindUint64 {
		sign = "Uint"
	}
	method, typ := strings.TrimSuffix(encoding, "Int")+sign, strings.ToLower(sign)+"64"
	if encoding == "HexInt" {
		typ = own
		method = "Hex" + sign + strings.TrimLeft(own, "uint")
	}
	if typ == own && kind != keyenc.KindEnum {
		return method, value
	}
	return method, jen.Id(typ).Call(value)
}

// encoding is the name of the variable's encoding in the methods of the runtime's writer and reader.
func encoding(v *schema.Var) string {
	switch {
	case v.Tail && v.Enc == keyenc.EncVerbatim:
		return "VerbatimTail"
	case v.Tail:
		return "Tail"
	case v.Enc == keyenc.EncHex && v.Kind != keyenc.KindString && v.Kind != keyenc.KindBytes:
		return "HexInt"
	case v.Kind == keyenc.KindDuration:
		return "Span"
	}
	return encodingName[v.Enc]
}

var encodingName = map[keyenc.Encoding]string{
	keyenc.EncESC: "ESC", keyenc.EncVerbatim: "Verbatim", keyenc.EncInt: "Int", keyenc.EncDecimal: "Decimal", keyenc.EncHex: "Hex",
	keyenc.EncBool: "Bool", keyenc.EncUUID: "UUID", keyenc.EncTime: "Time", keyenc.EncEnumName: "EnumName",
}

// parseKey writes the reader of keys.
func (e *emitter) parseKey() {
	args := []jen.Code{jen.Id("key")}
	for _, literal := range e.literals(-1) {
		args = append(args, jen.Lit(literal))
	}
	var pairs []pair
	for i, v := range e.Vars {
		pairs = append(pairs, pair{v.GoName, e.read(i)})
	}
	parsed := []jen.Code{jen.Op("&").Id("r"), composite(e.id("*Key"), len("return runtime.ParsedKey(&r, )"), pairs)}
	if !e.Singleton() {
		for _, literal := range e.literals(len(e.Vars) - 1) {
			parsed = append(parsed, jen.Lit(literal))
		}
	}
	e.doc("Parse*Key parses a NATS key of the table.")
	e.Func().Add(e.id("Parse*Key")).Params(jen.Id("key").String()).Params(e.id("*Key"), jen.Error()).Block(
		jen.Id("r").Op(":=").Add(fold("ReadKey")).Call(args...),
		jen.Return(fold("ParsedKey").Call(parsed...)),
	)
}

// read is the expression that reads variable i from the key reader r, and the literals before it.
func (e *emitter) read(i int) *jen.Statement {
	v := &e.Vars[i]
	r := jen.Id("r")
	if i > 0 {
		for _, literal := range e.literals(i - 1) {
			r.Dot("Lit").Call(jen.Lit(literal))
		}
	}
	switch name := encoding(v); name {
	case "Int", "HexInt", "Decimal", "EnumName":
		if len(*r) == 1 {
			r = jen.Op("&").Add(r) // Lit gives the pointer
		}
		return fold("Read"+name).Types(e.goType(i)).Call(r, jen.Lit(v.Name))
	default:
		r.Dot(name).Call(jen.Lit(v.Name))
	}
	if check, ok := spellingName[v.Spelling]; ok {
		return jen.Id("r").Dot(check).Call(jen.Lit(v.Name), r)
	}
	return r
}

var spellingName = map[schema.Match]string{schema.MatchHost: "Host", schema.MatchPath: "Path"}

// canonical converts a value of v to its one spelling, if v is a host or a path.
func canonical(v *schema.Var, value *jen.Statement) *jen.Statement {
	if name, ok := spellingName[v.Spelling]; ok {
		return fold("Canonical" + name).Call(value)
	}
	return value
}

// keyOf is the body of the function that takes the key from a message.
func (e *emitter) keyOf(g *jen.Group) {
	var pairs []pair
	for i, v := range e.Vars {
		pairs = append(pairs, pair{v.GoName, e.getter(i)})
	}
	key := composite(e.id("*Key"), len("return runtime.FieldsKey(&f, )"), pairs)
	if e.fieldReader(g) {
		g.Return(fold("FieldsKey").Call(jen.Op("&").Id("f"), key))
		return
	}
	g.Return(key, jen.Nil())
}

// bound is the function that puts the message's part of the key into a key.
func (e *emitter) bound() *jen.Statement {
	return jen.Func().Params(jen.Id("m").Add(e.value()), jen.Id("k").Add(e.id("*Key"))).Params(e.id("*Key"), jen.Error()).BlockFunc(func(g *jen.Group) {
		checks := e.fieldReader(g)
		for i, v := range e.Vars {
			if !v.KeyOnly() {
				g.Id("k").Dot(v.GoName).Op("=").Add(e.getter(i))
			}
		}
		if checks {
			g.Return(fold("FieldsKey").Call(jen.Op("&").Id("f"), jen.Id("k")))
			return
		}
		g.Return(jen.Id("k"), jen.Nil())
	})
}

// fieldReader declares f, the runtime.KeyFields for fields whose value may be invalid in a key. It returns false if there are
// none.
func (e *emitter) fieldReader(g *jen.Group) bool {
	required := []jen.Code{jen.Id("m")}
	checked := false
	for _, v := range e.Vars {
		if v.Presence {
			required = append(required, jen.Lit(v.Name))
		}
		checked = checked || !v.KeyOnly() && checkedBy(&v) != ""
	}
	switch {
	case len(required) > 1:
		g.Id("f").Op(":=").Add(fold("RequiredFields")).Call(required...)
	case checked:
		g.Var().Id("f").Add(fold("KeyFields"))
	default:
		return false
	}
	return true
}

// checkedBy returns the method of runtime.KeyFields that reads the variable's field, or "" if every value is valid.
func checkedBy(v *schema.Var) string {
	switch {
	case v.Kind == keyenc.KindUUID && v.Field().Kind() == protoreflect.BytesKind:
		return "UUIDBytes"
	case v.Kind == keyenc.KindUUID:
		return "UUID"
	case v.Kind == keyenc.KindTimestamp:
		return "Time"
	case v.Kind == keyenc.KindDuration:
		return "Span"
	}
	return ""
}

// getter is the expression that reads variable i from the message m. Getters exist in every API level.
func (e *emitter) getter(i int) *jen.Statement {
	get := jen.Id("m")
	for _, f := range e.fields[i] {
		// Under the hybrid API, a name beside has_name gets Get_Name and GetName. The tag protoopaque keeps the second.
		name, alias := f.MethodName("Get")
		if alias == "Get"+f.BuilderFieldName() {
			name = alias
		}
		get = get.Dot(name).Call()
	}
	v := &e.Vars[i]
	if method := checkedBy(v); method != "" {
		return jen.Id("f").Dot(method).Call(jen.Lit(v.Name), get)
	}
	if v.Kind == keyenc.KindBytes {
		return jen.String().Call(get)
	}
	return canonical(v, get)
}

// fill is the function that sets the key fields of a message that has none on the wire.
func (e *emitter) fill() *jen.Statement {
	c := newChain(fold("FillKey").Call(jen.Id("m")))
	for _, v := range e.Vars {
		if v.KeyOnly() {
			continue
		}
		args := []jen.Code{jen.Id("k").Dot(v.GoName)}
		for _, fd := range v.Path {
			args = append(args, jen.Lit(int(fd.Number())))
		}
		c.call("Set", args...)
	}
	c.call("End")
	return jen.Func().Params(jen.Id("m").Add(e.value()), jen.Id("k").Add(e.id("*Key"))).Error().Block(c.code)
}

// prefixes writes a function for each leading part of the key, on a line each while that is possible.
func (e *emitter) prefixes() {
	e.doc("*All selects every row of the table.")
	e.prefix(e.name("*All"), 0)
	var fields []string
	for n := 1; n < len(e.Vars); n++ {
		fields = append(fields, e.Vars[n-1].Name)
		e.doc(e.byName(n) + " selects the rows with this " + inWords(fields) + ".")
		e.prefix(e.byName(n), n)
	}
	if e.underName != "" {
		e.parentPrefix()
	}
}

// prefix writes the function for the first n variables.
func (e *emitter) prefix(name string, n int) {
	tokens := len(e.Pattern) // of the only key, which has no variable
	if !e.Singleton() {
		tokens = slices.IndexFunc(e.Pattern, func(tok schema.Token) bool { return tok.Var == n })
	}
	vars := e.keyParams(n)
	key := e.keyOfParams(vars, len("return runtime.PrefixOf(, 10)"))
	e.prefixFunc(name, vars, fold("PrefixOf").Call(key, jen.Lit(tokens)))
}

// parentPrefix writes the function for the leading segments of the tail.
func (e *emitter) parentPrefix() {
	last := len(e.Vars) - 1
	vars := e.addParam(e.keyParams(last), "Parent")
	tail, parent := &e.Vars[last], vars[last]
	separator := rowcodec.ParentSeparator(tail)
	e.doc(
		fmt.Sprintf("%s selects the rows whose %s begins with %s + %q.", e.underName, tail.Name, parent, separator),
		fmt.Sprintf("If %s is empty or ends in %q, calls fail, and PeekAll yields nothing.", parent, separator),
	)
	under := "PrefixUnder" + spellingName[tail.Spelling]
	key := e.keyOfParams(vars, len(`return runtime.(, "", , "/")`+under+tail.Name+parent))
	args := []jen.Code{key, jen.Lit(tail.Name), jen.Id(parent)}
	if tail.Spelling == schema.MatchExact {
		args = append(args, jen.Lit(separator))
	}
	e.prefixFunc(e.underName, vars, fold(under).Call(args...))
}

// keyParams returns the names of parameters for the first n variables.
func (e *emitter) keyParams(n int) (vars []string) {
	for _, v := range e.Vars[:n] {
		vars = e.addParam(vars, v.GoName)
	}
	return vars
}

// keyOfParams is a key whose first variables are the parameters vars. used is the width of the rest of its line.
func (e *emitter) keyOfParams(vars []string, used int) jen.Code {
	var pairs []pair
	for i, name := range vars {
		pairs = append(pairs, pair{e.Vars[i].GoName, jen.Id(name)})
	}
	return composite(e.id("*Key"), used, pairs)
}

// prefixFunc writes a function that takes the first variables as the parameters vars, and returns prefix.
func (e *emitter) prefixFunc(name string, vars []string, prefix jen.Code) {
	var params []jen.Code
	used := len("func ") + len(name) + len(e.name("() *Prefix {"))
	for run := range e.runs(len(vars)) {
		var names []jen.Code
		for _, i := range run {
			names = append(names, jen.Id(vars[i]))
			used += len(vars[i]) + len(", ")
		}
		params = append(params, jen.List(names...).Add(e.goType(run[0])))
		used += width(e.goType(run[0]))
	}
	if used > lineWidth+20 { // a function's name is not worth a line of its own before that
		params[0] = jen.Line().Add(params[0])
		params = append(params, jen.Line())
	}
	e.Func().Id(name).Params(params...).Add(e.id("*Prefix")).Add(oneLine(jen.Return(prefix)))
}
