package nova

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"testing"
)

// trailOn returns a trail of a stream in which each letter is a record.
func trailOn(stream *string) *Trail {
	return &Trail{Read: func(_ context.Context, span Span) iter.Seq2[Sighting, error] {
		return func(yield func(Sighting, error) bool) {
			for i := span.Start; i < min(span.End, uint64(len(*stream))); i++ {
				if !yield(Sighting{Position{SeqNum: i}, Digest((*stream)[i])}, nil) {
					return
				}
			}
		}
	}}
}

func batchesOf(text string) (batches [][]Digest) {
	for word := range strings.FieldsSeq(text) {
		var batch []Digest
		for _, letter := range word {
			batch = append(batch, Digest(letter))
		}
		batches = append(batches, batch)
	}
	return batches
}

func TestATrailFindsUnansweredBatches(t *testing.T) {
	// The writer began at 1, and its batch at 2 was acknowledged. So the record at 1 is another writer's.
	for _, c := range []struct{ stream, sent, want string }{
		{"ax.", "ab c", "resend at 3"},
		{"ax.ab", "ab c", "3-5 resend at 5"},
		{"ax.abc", "ab c", "3-5 5-6 "},
		{"ax.aaa", "a aa a", "3-4 4-6 resend at 6"},
		{"ax.yabycy", "ab c", "4-6 7-8 "},
		{"ax.ayb", "ab", "resend at 6"},
		{"ax.aab", "ab", "4-6 "},
		{"ax.abab", "ab", ErrAmbiguous.Error()},
		{"ax.x", "x", ErrAmbiguous.Error()},
		{"ax.y", "x", "resend at 4"},
		{"ax", "a", "the stream has lost records: its tail was 3, and is 2"},
	} {
		trail := trailOn(&c.stream)
		trail.Advance(Span{1, 1})
		trail.Advance(Span{2, 3})
		found, err := trail.Find(t.Context(), uint64(len(c.stream)), batchesOf(c.sent))
		got := ""
		for _, at := range found.Stored {
			got += fmt.Sprintf("%d-%d ", at[0].SeqNum, at[1].SeqNum)
		}
		if found.Match != nil {
			got += fmt.Sprint("resend at ", *found.Match)
		}
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%q in %q: got %q, want %q", c.sent, c.stream, got, c.want)
		}
	}
}

func TestABusyStreamDoesNotStarveAResend(t *testing.T) {
	stream := ""
	trail := trailOn(&stream)
	trail.Advance(Span{})
	for race := 0; race <= maxRaces; race++ {
		stream += "x"
		found, err := trail.Find(t.Context(), uint64(len(stream)), batchesOf("a"))
		if err != nil || (found.Match == nil) != (race == maxRaces) {
			t.Errorf("after %d lost races: got %+v, %v", race, found, err)
		}
	}
	stream += "ax"
	trail.Advance(Span{3, 4})
	if at, found := trail.Repeated(t.Context()); found {
		t.Errorf("found a copy at %d in %q", at, stream)
	}
	stream += "ab"
	trail.Advance(Span{6, 7})
	if at, found := trail.Repeated(t.Context()); !found || at != 5 {
		t.Errorf("got %d, %v; want the copy at 5 in %q", at, found, stream)
	}
}
