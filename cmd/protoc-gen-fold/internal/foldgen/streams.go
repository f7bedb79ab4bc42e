package foldgen

import (
	"fmt"
	"slices"

	"github.com/dave/jennifer/jen"
	"google.golang.org/protobuf/compiler/protogen"

	"github.com/typedfold/fold/internal/row/schema"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

const (
	streamImport = "github.com/typedfold/fold/runtime/foldstream"
	clientImport = "github.com/typedfold/fold/client"
)

// stream is a stream that a file declares, projects tables from, or both.
type stream struct {
	*schema.Stream
	message  *protogen.Message
	declared bool
	tables   []*table
}

// addStreams finds the streams of a file whose tables have been compiled.
func (m *model) addStreams(f *file, d *diagnostics) {
	add := func(message *protogen.Message, declared bool) *stream {
		compiled, problems := schema.CompileStream(message.Desc)
		s := &stream{Stream: compiled, message: message, declared: declared}
		if len(problems) == 0 {
			f.streams = append(f.streams, s)
		} else if f.proto.Generate {
			for _, p := range problems {
				d.add(p)
			}
		}
		return s
	}
	for message := range allMessages(f.proto.Messages) {
		if schema.IsStream(message.Desc) {
			add(message, true)
		}
	}
	for _, t := range f.tables {
		if t.From == "" {
			continue
		}
		md, problem := schema.StreamOf(t.Table)
		if problem != nil {
			if f.proto.Generate {
				d.add(*problem)
			}
			continue
		}
		if i := slices.IndexFunc(f.streams, func(s *stream) bool { return s.Message == md.FullName() }); i >= 0 {
			f.streams[i].tables = append(f.streams[i].tables, t)
			continue
		}
		for message := range allMessages(m.plugin.FilesByPath[md.ParentFile().Path()].Messages) {
			if message.Desc.FullName() == md.FullName() {
				add(message, false).tables = []*table{t}
			}
		}
	}
}

// checkProjected finds options that have no effect on a projected table. The runtime accepts them, so that code which was
// generated with them keeps working.
func (m *model) checkProjected(d *diagnostics) {
	for _, t := range m.tables {
		if t.From == "" || !t.file.proto.Generate {
			continue
		}
		refuse := func(number int32, option, why string) {
			d.add(schema.Problem{
				File: t.file.proto.Desc, Path: schema.OptionPath(t.message.Desc, number),
				Message: fmt.Sprintf("table %s has both %s and from", t.message.Desc.Name(), option), Hint: "remove " + option + "; " + why,
			})
		}
		if t.NoJournal {
			refuse(tableNoJournal, "no_journal", "a projection has no journal")
		}
		if t.OnAgeOut == foldv1.OnAgeOut_ON_AGE_OUT_DROP {
			refuse(tableOnAgeOut, "on_age_out", "a projected row stays until apply deletes it")
		}
	}
}

// names are all package-level names of the stream's generated code.
func (s *stream) names() (names []string) {
	g := s.GoName
	if s.declared {
		names = append(names, g+"Stream", "New"+g+"Stream", g+"Record")
	}
	if len(s.tables) > 0 {
		names = append(names, g+"Tx", g+"View", g+"Projection", "Project"+g)
	}
	return names
}

// checkStreamNames finds names of streams that are taken, and adds the others to taken.
func (m *model) checkStreamNames(taken map[protogen.GoIdent]string, d *diagnostics) {
	for _, f := range m.files {
		for _, s := range f.streams {
			p := schema.Problem{File: f.proto.Desc, Path: schema.StreamPath(s.message.Desc), Hint: "set go_name in the stream option"}
			if !s.declared {
				p.Path, p.Hint = schema.OptionPath(s.tables[0].message.Desc), "declare the tables of one projection in one file, or "+p.Hint
			}
			for _, name := range s.names() {
				ident := protogen.GoIdent{GoName: name, GoImportPath: f.importPath}
				if other, clash := taken[ident]; clash {
					p.Message = fmt.Sprintf("generated name %s clashes with %s", name, other)
					d.add(p)
					break
				}
				taken[ident] = fmt.Sprintf("that of stream %q in %s", s.Name, f.proto.Desc.Path())
			}
		}
	}
}

func (s *stream) id(suffix string) *jen.Statement { return jen.Id(s.GoName + suffix) }

func (s *stream) value() *jen.Statement { return jen.Op("*").Add(ident(s.message.GoIdent)) }

// handleTypes returns the types of the stream and of its records, by their short names if this file declares them.
func (s *stream) handleTypes(short bool) (handle, record *jen.Statement) {
	if short {
		return s.id("Stream"), s.id("Record")
	}
	return jen.Qual(streamImport, "Stream").Types(s.value()), fold("Record").Types(s.value())
}

// types writes the stream's types.
func (s *stream) types(g *jen.Group) {
	if s.declared {
		handle, record := s.handleTypes(false)
		comment(g, fmt.Sprintf("%sStream appends and reads the records of stream %q.", s.GoName, s.Name))
		g.Add(s.id("Stream")).Op("=").Add(handle)
		comment(g, s.GoName+"Record is a record of the stream, as a projection's apply receives it.")
		g.Add(s.id("Record")).Op("=").Add(record)
	}
	if len(s.tables) == 0 {
		return
	}
	var tx, view []jen.Code
	for _, t := range s.tables {
		e := &emitter{table: t}
		tx, view = append(tx, e.id("*").Add(e.keyedValue("TxTable"))), append(view, e.id("*").Add(e.id("*Table")))
	}
	comment(g, s.GoName+"Tx reads and writes rows while a record is applied.")
	g.Add(s.id("Tx")).Struct(tx...)
	comment(g, s.GoName+"View reads committed rows.")
	g.Add(s.id("View")).Struct(view...)
	comment(g, fmt.Sprintf("%sProjection keeps its tables up to date with stream %q.", s.GoName, s.Name))
	g.Add(s.id("Projection")).Struct(jen.Op("*").Add(fold("Projection")), s.id("View"))
}

// eachTable returns a struct literal with a field for each table.
func (s *stream) eachTable(suffix string, value func(*emitter) *jen.Statement) *jen.Statement {
	return s.id(suffix).ValuesFunc(func(g *jen.Group) {
		for _, t := range s.tables {
			g.Line().Id(t.GoName).Op(":").Add(value(&emitter{table: t}))
		}
		g.Line()
	})
}

// functions writes the stream's functions.
func (s *stream) functions(g *jen.Group) {
	if s.declared {
		g.Line()
		comment(g, "New"+s.GoName+"Stream returns the stream at an address such as nova://namespace/name.")
		g.Func().Id("New"+s.GoName+"Stream").Params(jen.Id("c").Op("*").Qual(clientImport, "Client"), jen.Id("addr").String()).
			Op("*").Add(s.id("Stream")).Block(jen.Return(jen.Qual(streamImport, "New").Types(s.value()).Call(jen.Id("c"), jen.Id("addr"))))
	}
	if len(s.tables) > 0 {
		s.project(g)
		s.methods(g)
	}
}

func (s *stream) project(g *jen.Group) {
	handle, record := s.handleTypes(s.declared)
	tx := jen.Op("*").Add(s.id("Tx"))
	g.Line()
	comment(g, "Project"+s.GoName+" starts applying the stream's records to the rows in the store. Pass it to fold.OpenProjection.")
	g.Func().Id("Project"+s.GoName).Params(
		jen.Id("ctx").Qual("context", "Context"), jen.Id("s").Op("*").Add(handle), jen.Id("store").Add(fold("Store")),
		jen.Id("apply").Func().Params(tx, record).Error(), jen.Id("opts").Add(fold("ProjectionOptions")),
	).Params(jen.Op("*").Add(s.id("Projection")), jen.Error()).Block(
		jen.Id("b").Op(":=").Add(fold("NewProjectionBuilder")).Call(jen.Id("s").Dot("Log").Call(), jen.Id("store"), jen.Id("opts")),
		jen.Id("view").Op(":=").Add(s.eachTable("View", func(e *emitter) *jen.Statement {
			return e.id("*Table").Values(fold("Projected"+e.tableType()).Call(jen.Id("b"), e.id("*Desc")))
		})),
		jen.List(jen.Id("p"), jen.Err()).Op(":=").Add(fold("Project")).Call(jen.Id("ctx"), jen.Id("b"), jen.Id("apply"),
			jen.Func().Params(jen.Id("t").Op("*").Add(fold("Tx"))).Add(tx).Block(jen.Return(jen.Op("&").Add(
				s.eachTable("Tx", func(e *emitter) *jen.Statement { return fold("InTx").Call(jen.Id("t"), e.id("*Desc")) }))))),
		jen.If(jen.Err().Op("!=").Nil()).Block(jen.Return(jen.Nil(), jen.Err())),
		jen.Return(jen.Op("&").Add(s.id("Projection")).Values(jen.Id("p"), jen.Id("view")), jen.Nil()),
	)
}

func (s *stream) methods(g *jen.Group) {
	receiver := jen.Id("p").Op("*").Add(s.id("Projection"))
	g.Line()
	comment(g, "At returns the tables as of a snapshot.")
	g.Func().Params(receiver).Id("At").Params(jen.Id("s").Op("*").Add(fold("Snapshot"))).Add(s.id("View")).Block(
		jen.Return(s.eachTable("View", func(e *emitter) *jen.Statement {
			return jen.Id("p").Dot(s.GoName + "View").Dot(e.GoName).Dot("At").Call(jen.Id("s"))
		})))
	g.Line()
	comment(g, "Decide appends the records that f returns, provided that the rows it read are still current. See runtime.Decide.")
	g.Func().Params(receiver).Id("Decide").Params(
		jen.Id("ctx").Qual("context", "Context"), jen.Id("f").Func().Params(s.id("View")).Params(jen.Index().Add(s.value()), jen.Error()),
	).Params(fold("Seq"), jen.Error()).Block(
		jen.Return(fold("Decide").Call(jen.Id("ctx"), jen.Id("p").Dot("Projection"), jen.Id("p").Dot("At"), jen.Id("f"))))
}
