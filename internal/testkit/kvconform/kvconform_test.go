package kvconform

import "testing"

// A target that claims a feature without the hook for it is reported.
func TestMissingHooksAreNamed(t *testing.T) {
	g := Target{Can: Capabilities{AgeOut: true, Rewind: true}}
	if got := g.missing(); len(got) != 4 {
		t.Fatalf("got the missing hooks %v, want four", got)
	}
}
