package rowcodec

import (
	"testing"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfContentTypes(t *testing.T) {
	for codec, want := range map[foldv1.Codec]string{
		foldv1.Codec_CODEC_PROTO:      "application/protobuf",
		foldv1.Codec_CODEC_PROTOJSON:  "application/json",
		foldv1.Codec_CODEC_JSON:       "application/json",
		foldv1.Codec_CODEC_JSON_VALUE: "application/json",
		foldv1.Codec_CODEC_RAW:        "application/octet-stream",
	} {
		testkit.Released(t, "the content type of "+codec.String(), contentTypeOf(codec), want)
	}
}
