package index

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestSpansSortAsTheirPlaces(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	const prefix = "row\x00"
	var text []byte
	var spans []span
	var want [][]byte
	for range 3000 {
		var tokens []string // with long common beginnings, which end on either side of eight bytes
		for range 1 + random.IntN(3) {
			tokens = append(tokens, strings.Repeat("a", random.IntN(18))+string("ab-"[random.IntN(3)]))
		}
		place := prefix + strings.Join(tokens, "\x00")
		spans = append(spans, span{at: len(text), size: uint32(len(place))})
		text, want = append(text, place...), append(want, []byte(place))
	}
	slices.SortFunc(want, bytes.Compare)
	sortSpans(spans, text, len(prefix))
	for i, s := range spans {
		if !bytes.Equal(s.in(text), want[i]) {
			t.Fatalf("place %d is %q, want %q", i, s.in(text), want[i])
		}
	}
}
