package rowcodec

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/anypb"
)

func TestAnAnyOfAnUnlinkedTypeHasAHint(t *testing.T) {
	err := new(codecs).decodeJSON([]byte(`{"@type": "type.googleapis.com/shop.Cart", "n": 1}`), false, new(anypb.Any))
	if err == nil || !strings.Contains(err.Error(), "import the Go package") {
		t.Errorf("got %v, want an error with a hint", err)
	}
}
