package rowcodec

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/typepb"

	"github.com/typedfold/fold/internal/row/schema"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

func TestRecordWithUnknownEnumNameIsNotAppended(t *testing.T) {
	record := new(typepb.Field)
	s := NewStream(&schema.Stream{Codec: foldv1.Codec_CODEC_PROTOJSON}, record.ProtoReflect().Type())
	if err := s.Decode([]byte(`{"kind":"NEW"}`), record); err != nil {
		t.Fatal(err)
	}
	bodies, err := EncodeRecords(s, []proto.Message{record})
	if at, ok := errors.AsType[*PathError](err); !ok || at.Path != "kind" {
		t.Errorf("encoded as %s, %v", bodies, err)
	}
}
