package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/cli/tables"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
)

// indexFacts is the result of checking a store's secondary indexes.
type indexFacts struct {
	Indexes uint64 `json:"indexes"`
	Entries uint64 `json:"entries"`
	// Unmarked counts the entries of incomplete indexes, which the next start removes.
	Unmarked uint64 `json:"unmarked"`
	// Typed reports whether the entries of Tables were compared with the rows' values.
	Typed  bool     `json:"typed"`
	Tables []string `json:"tables,omitempty"`
	Rows   uint64   `json:"rows,omitempty"`
}

func (f indexFacts) print(w io.Writer) {
	if f.Indexes == 0 && f.Unmarked == 0 {
		return
	}
	fmt.Fprintf(w, "\n%s with %s", counted(f.Indexes, "secondary index", "secondary indexes"), counted(f.Entries, "entry", "entries"))
	if f.Typed {
		fmt.Fprintf(w, ", compared with the values of %s", plural(f.Rows, "row"))
	} else {
		fmt.Fprint(w, ", each of a row; with --schema they are compared with the values")
	}
	fmt.Fprintln(w, ".")
	if f.Unmarked > 0 {
		fmt.Fprintf(w, "%s of an index that is not complete; the node removes such entries at its next start.\n",
			counted(f.Unmarked, "entry", "entries"))
	}
}

// checkIndexes compares a store's indexes with its keys, and with its values where the tables' descriptors are given.
func checkIndexes(ctx context.Context, path string, tables []protoreflect.MessageDescriptor, prog *progress) (f indexFacts, err error) {
	prog.step("checking the indexes")
	s, err := openStore(path, storeAuto)
	if err != nil {
		return f, lockedError(err)
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	r, unmarked, err := runtime.CheckIndexes(ctx, s)
	if err != nil {
		return f, err
	}
	f = indexFacts{Indexes: r.Indexes, Entries: r.Entries, Unmarked: unmarked}
	if err := r.Err(); err != nil {
		return f, err
	}
	if tables == nil {
		return f, nil
	}
	var stored []protoreflect.MessageDescriptor
	for _, md := range tables {
		record, err := store.Meta(s, store.MetaSchema+string(md.FullName()))
		if err != nil {
			return f, err
		}
		ok, err := sameSchema(string(record), md)
		if err != nil {
			return f, err
		}
		if ok {
			stored = append(stored, md)
			f.Tables = append(f.Tables, string(md.FullName()))
		}
	}
	if r, err = runtime.VerifyIndexesOf(ctx, s, stored...); err != nil {
		return f, err
	}
	f.Typed, f.Rows = true, r.Rows
	return f, r.Err()
}

// sameSchema reports whether the store has the table's indexes. It has none if it lacks the table or must revalidate its
// rows. A different schema is a usage error, not corruption.
func sameSchema(record string, md protoreflect.MessageDescriptor) (bool, error) {
	if record == "" || record == schema.Again(record, schema.AgainUnregistered) {
		return false, nil
	}
	table, problems := schema.Compile(md)
	if len(problems) > 0 {
		return false, cli.Usage(problems[0].Hint, "table %s: %s", md.FullName(), problems[0].Message)
	}
	if v := schema.Classify(record, table.Record()); v.Class != schema.Safe {
		return false, cli.Usage("pass the descriptors of the schema that the node last ran with",
			"table %s was stored under a schema other than --schema:\n%s", md.FullName(), strings.TrimSuffix(v.String(), "\n"))
	}
	return true, nil
}

// tablesOf returns the tables of a folder of proto files or of a descriptor set, or nil if path is empty.
func tablesOf(ctx context.Context, path string) ([]protoreflect.MessageDescriptor, error) {
	if path == "" {
		return nil, nil
	}
	b, err := tables.Image(ctx, path)
	if err != nil {
		return nil, err
	}
	const hint = "make it with buf build -o FILE, or protoc --include_imports --descriptor_set_out=FILE"
	var set descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal(b, &set); err != nil {
		return nil, cli.Usage(hint, "%s is not a descriptor set: %v", path, err)
	}
	files, err := protodesc.NewFiles(&set)
	if err != nil {
		return nil, cli.Usage(hint, "%s is not a complete descriptor set: %v", path, err)
	}
	var messages []protoreflect.MessageDescriptor
	files.RangeFiles(func(fd protoreflect.FileDescriptor) bool {
		messages = append(messages, schema.Tables(fd)...)
		return true
	})
	if len(messages) == 0 {
		return nil, cli.Usage(hint, "%s declares no table", path)
	}
	return messages, tables.RegisterForAny(files)
}
