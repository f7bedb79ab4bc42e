package tables

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/schema"
)

func TestHintForHexRepeatsNoSecret(t *testing.T) {
	const digits = "0A1B2C3D4E5F6071"
	source := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(map[string]string{
		"k.proto": `syntax = "proto3"; message K { bytes open = 1; bytes hidden = 2 [debug_redact = true]; }`,
	})}
	files, err := (&protocompile.Compiler{Resolver: source}).Compile(t.Context(), "k.proto")
	if err != nil {
		t.Fatal(err)
	}
	for name, shown := range map[protoreflect.Name]bool{"open": true, "hidden": false} {
		fd := files[0].Messages().Get(0).Fields().ByName(name)
		_, err := parseVar(&schema.Var{Kind: keyenc.KindBytes, Path: []protoreflect.FieldDescriptor{fd}}, digits)
		if text := fmt.Sprint(err); !strings.Contains(text, "hex:") || strings.Contains(text, digits) != shown {
			t.Errorf("%s: %v", name, err)
		}
	}
}
