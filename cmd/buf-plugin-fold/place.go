package main

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/row/schema"
)

// Numbers of fold.v1.Table's fields.
const (
	tableKey          = 1
	tablePart         = 2
	tableIndex        = 6
	tableRetiredIndex = 11
)

// tableFields maps record lines to option fields where their names differ.
var tableFields = map[string]int32{"codec": 4, "in the key only": tableKey}

// optionOf returns the path in the table option that a record line comes from.
func optionOf(md protoreflect.MessageDescriptor, line string) []int32 {
	if name, ok := strings.CutPrefix(line, "var "); ok {
		return partOf(md, name)
	}
	if rest, ok := strings.CutPrefix(line, "name "); ok {
		_, name, _ := strings.Cut(rest, " of ")
		return partOf(md, name)
	}
	if name, ok := strings.CutPrefix(line, "index "); ok {
		if i := slices.IndexFunc(schema.TableOption(md).GetIndex(), func(ix *foldv1.Index) bool { return ix.GetName() == name }); i >= 0 {
			return []int32{tableIndex, int32(i)}
		}
		return []int32{tableIndex}
	}
	if isMember(line) {
		return nil
	}
	if number, ok := tableFields[line]; ok {
		return []int32{number}
	}
	if fd := (&foldv1.Table{}).ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(line)); fd != nil {
		if fd.IsList() {
			return []int32{int32(fd.Number()), 0}
		}
		return []int32{int32(fd.Number())}
	}
	return []int32{tableKey}
}

// partOf returns the path of a key variable's part, or of the key if it has none.
func partOf(md protoreflect.MessageDescriptor, name string) []int32 {
	if i := slices.IndexFunc(schema.TableOption(md).GetPart(), func(p *foldv1.Part) bool { return p.GetName() == name }); i >= 0 {
		return []int32{tablePart, int32(i)}
	}
	return []int32{tableKey}
}

// place returns the source path of sub in the table option, or of its closest parent with a
// position.
func place(md protoreflect.MessageDescriptor, sub []int32) (file string, path protoreflect.SourcePath) {
	return md.ParentFile().Path(), longest(md.ParentFile(), schema.OptionPath(md, sub...))
}

func longest(file protoreflect.FileDescriptor, path protoreflect.SourcePath) protoreflect.SourcePath {
	for len(path) > 0 && file.SourceLocations().ByPath(path).Path == nil {
		path = path[:len(path)-1]
	}
	return path
}
