package foldgen

import (
	"fmt"

	"github.com/dave/jennifer/jen"
)

// lists writes the methods that list a plain index from memory.
func (e *emitter) lists() {
	for i := range e.Indexes {
		ix := &e.Indexes[i]
		if ix.Unique || ix.Longest() {
			continue
		}
		var params []string
		var declared []jen.Code
		for j := range ix.Fields {
			params = e.addParam(params, ix.Fields[j].GoName())
			declared = append(declared, jen.Id(params[j]).Add(e.indexType(&ix.Fields[j])))
		}
		doc := fmt.Sprintf("PeekAll%s yields the rows of List%[1]s from memory, as PeekAll does.", ix.GoName)
		e.doc(doc + indexCaveats(ix))
		method := e.Func().Params(jen.Id("t").Add(e.id("*Table"))).Id("PeekAll" + ix.GoName).Params(declared...)
		e.yieldFromMemory(method, "PeekListIndex", func(g *jen.Group) []jen.Code {
			key := fold("NewIndexKey").Call(e.indexTokens(g, ix.Fields, params, onStack())...)
			return []jen.Code{jen.Id("t").Dot(e.tableType()), jen.Lit(ix.Name), key}
		})
	}
}

// peeked is the result of a method that yields rows from memory.
func (e *emitter) peeked() *jen.Statement {
	return jen.Qual("iter", "Seq2").Types(e.id("*Key"), e.value())
}

// yieldFromMemory completes a method that gives types to the rows of a runtime function. arguments returns all but the
// last argument of that function, and may add statements before the call.
func (e *emitter) yieldFromMemory(method *jen.Statement, function string, arguments func(*jen.Group) []jen.Code) {
	key := jen.Op("*").Id("k").Assert(jen.Op("*").Add(e.id("*Key")))
	call := jen.Id("yield").Call(key, jen.Id("m").Assert(e.value()))
	typed := jen.Func().Params(jen.Id("k"), jen.Id("m").Any()).Bool().Add(oneLine(jen.Return(call)))

	yield := jen.Id("yield").Func().Params(e.id("*Key"), e.value()).Bool()
	method.Add(e.peeked()).Block(jen.Return(jen.Func().Params(yield).BlockFunc(func(g *jen.Group) {
		args := arguments(g)
		g.Add(fold(function)).Call(append(args, typed)...)
	})))
}
