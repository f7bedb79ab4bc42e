package schema

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/emptypb"
)

// buf's exclude_types leaves a message without the option, in a file without the import.
func TestTheHintForStrippedOptions(t *testing.T) {
	_, problems := Compile(new(emptypb.Empty).ProtoReflect().Descriptor())
	if len(problems) != 1 {
		t.Fatalf("got the problems %v, want one", problems)
	}
	if hint := problems[0].Hint; !strings.Contains(hint, "exclude_types") || strings.Contains(hint, numberHint) {
		t.Errorf("the hint is %q", hint)
	}
}
