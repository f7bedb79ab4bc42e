package golden

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/released/gen/acme"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/released/gen/old"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/testdata/released/gen/old/oldfold"
	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/schema"
)

// Code generated with the old extension number works, even in a program that links another option with that number.
func TestCodeOfFirstRelease(t *testing.T) {
	bucket := kvtest.NewLog(kvtest.Options{Bucket: "edge"})
	if _, err := oldfold.NewFlagWriter(bucket).Put(t.Context(), &old.Flag{Name: "my-app"}); err != nil {
		t.Fatal(err)
	}
	entry, err := bucket.Entry(t.Context(), "flag.my-app")
	if err != nil {
		t.Fatal(err)
	}
	if event, rej := oldfold.ParseFlag(entry.Update); rej != nil || event.New.GetName() != "my-app" {
		t.Errorf("%v, %v", event, rej)
	}
	md := new(old.Flag).ProtoReflect().Descriptor()
	table := proto.GetExtension(md.Options(), foldv1.E_Table).(*foldv1.Table)
	file := proto.GetExtension(md.ParentFile().Options(), foldv1.E_File).(*foldv1.File)
	field := proto.GetExtension(md.Fields().Get(0).Options(), foldv1.E_Field).(*foldv1.Field)
	if table.GetKey() != "flag.{name}" || file.GetBucket() != "edge" || field.GetEnc() != foldv1.Encoding_ENCODING_VERBATIM {
		t.Errorf("options %v, %v, %v", table, file, field)
	}
	if schema.IsTable(new(acme.Owner).ProtoReflect().Descriptor()) {
		t.Error("(acme.owner) makes a table")
	}
}
