package sessions

import (
	"slices"
	"testing"
)

func TestDisjointPrefixes(t *testing.T) {
	for _, c := range []struct {
		a, b []string
		want bool
	}{
		{[]string{"site.acme."}, []string{"site.zeta."}, true},
		{[]string{"site.acme."}, []string{"site.acme2."}, true},
		{[]string{"site.acme."}, []string{"site.acme."}, false},
		{[]string{"site.acme."}, []string{"site.a"}, false},
		{[]string{"site.acme."}, []string{"site.zeta.", "site.acme."}, false},
		{[]string{"site.acme."}, nil, false},
	} {
		if ab, ba := AreDisjoint(c.a, c.b), AreDisjoint(c.b, c.a); ab != c.want || ba != c.want {
			t.Errorf("%q and %q: got %v, and %v in reverse; want %v", c.a, c.b, ab, ba, c.want)
		}
	}
}

func TestNoteCountsOnlyForItsTerm(t *testing.T) {
	var s Scopes
	s.Reconciles([]string{"b.", "a."})
	s.Reconciles([]string{"a."})
	if got, want := prefixesIn(s.note("term"), "term"), []string{"a.", "b."}; !slices.Equal(got, want) {
		t.Errorf("got the prefixes %q, want %q", got, want)
	}
	if got := prefixesIn(s.note("term"), "later"); got != nil {
		t.Errorf("a later term has the prefixes %q, want none", got)
	}
}
