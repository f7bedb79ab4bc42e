package setup

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

// markersNote returns what a check says of the markers, or the zero value.
func (s shop) markersNote() Finding {
	for _, f := range testkit.Value(s.Check(testkit.Context(s), Wanted{})).Findings {
		if f.Topic == markersTopic {
			return f
		}
	}
	return Finding{}
}

func TestCheckNotesMarkersBeforeTheBucketIsFull(t *testing.T) {
	inShop(t, func(c *config) { c.MaxMsgs = 200 }, func(s shop) {
		s.write("row", 60, "")
		s.churn("gone", 10)
		if f := s.markersNote(); f.Text != "" {
			s.Errorf("got %q for 10 markers, want no note", f.Text)
		}

		s.churn("gone", 80)
		time.Sleep(2 * time.Minute)
		f := s.markersNote()
		for _, want := range []string{"80 of its 140 keys", "40% of its limit", "bucket compact shop --older-than 1m"} {
			if !strings.Contains(f.Text+f.Hint, want) {
				s.Errorf("got %q with the hint %q, want %q", f.Text, f.Hint, want)
			}
		}
		if r := testkit.Value(s.Check(testkit.Context(s), Wanted{})); !r.OK {
			s.Errorf("got %+v, want a check that passes", r.Findings)
		}

		s.write("more", 60, "")
		_, err := s.bound().Put(testkit.Context(s), "new", []byte("v"), kv.PutOptions{})
		if hint := failure.Hint(err); !strings.Contains(hint, "`fold bucket compact shop`") {
			s.Errorf("a full bucket gives the hint %q, want one with fold bucket compact", hint)
		}
	})
}

func TestCheckCountsPurgeMarkers(t *testing.T) {
	inShop(t, func(c *config) { c.MaxMsgs = 200 }, func(s shop) {
		want := func(command string) {
			s.Helper()
			const text = "purges left 60 of the markers, which a compaction keeps without --include-purges"
			if f := s.markersNote(); !strings.Contains(f.Text, text) || !strings.HasSuffix(f.Hint, command) {
				s.Errorf("got %q with the hint %q, want %q and %q", f.Text, f.Hint, text, command)
			}
		}

		s.write("revoked", 60, "PURGE")
		time.Sleep(2 * time.Minute)
		want("compact shop --older-than 1m --include-purges")

		s.churn("gone", 60)
		time.Sleep(10 * time.Second)
		want("compact shop --older-than 5s")
	})
}

func TestRoomOfDeletedKeysIncludesTheirHistory(t *testing.T) {
	// Each of 100 deleted keys has two values of 1,000 bytes, and a marker of 100.
	got := roomOf(100, 100, &jetstream.StreamState{NumSubjects: 100, Msgs: 300, Bytes: 210_000})
	if got.Messages != 300 || got.Bytes != 210_000 {
		t.Errorf("got %+v, want the whole bucket", got)
	}
}

func TestFixShortensTheDuplicateWindowOfABucketWithSources(t *testing.T) {
	withSource := func(c *config) { c.Sources = []*jetstream.StreamSource{{Name: "KV_hub"}} }
	inShop(t, func(c *config) { withSource(c); c.Duplicates = 2 * time.Minute }, func(s shop) {
		ctx := testkit.Context(s)
		isFound := func() bool {
			findings := testkit.Value(s.Check(ctx, Wanted{})).Findings
			return slices.ContainsFunc(findings, func(f Finding) bool { return f.Topic == "duplicate_window" })
		}
		before := isFound()
		testkit.Value(s.Fix(ctx, Wanted{}))
		if after := isFound(); !before || after {
			s.Errorf("the window is reported: %v, and after the fix: %v; want true and false", before, after)
		}
	})
}
