package node

import (
	"context"
	"errors"
	"testing"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/reader"
	"github.com/typedfold/fold/internal/nova/sequencer"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestAReadReachesWhatWasAnswered: a read that starts after an append was acknowledged includes it, even if the log's first
// answers are stale.
func TestAReadReachesWhatWasAnswered(t *testing.T) {
	ctx := testkit.Context(t)
	n, _ := testNode(t, natstest.New(t))
	if err := n.Create(ctx, addr, jslog.Config{Memory: true}); err != nil {
		t.Fatal(err)
	}
	st, err := n.Stream(ctx, addr)
	if err != nil {
		t.Fatal(err)
	}
	appendOne := func() {
		t.Helper()
		if _, err := st.Append(ctx, sequencer.Append{Records: []nova.Record{{Body: []byte("x")}}}); err != nil {
			t.Fatal(err)
		}
	}
	appendOne()
	old, err := st.Log().Last(ctx)
	if err != nil {
		t.Fatal(err)
	}
	appendOne()
	appendOne()
	for name, c := range map[string]struct {
		start             reader.Start
		limit             uint64
		first, next, asks uint64
		outside           bool
	}{
		"all":                          {next: 3, asks: 1},
		"as many as there are":         {limit: 3, next: 3, asks: 1},
		"fewer":                        {limit: 1, next: 1},
		"from what was answered":       {start: reader.Start{N: 2}, first: 2, next: 3, asks: 1},
		"from there, clamped":          {start: reader.Start{N: 2, Clamp: true}, first: 2, next: 3, asks: 1},
		"from the tail":                {start: reader.Start{N: 3}, first: 3, next: 3, asks: 1},
		"from beyond":                  {start: reader.Start{N: 4}, outside: true, asks: 1},
		"from before the tail":         {start: reader.Start{Kind: reader.FromTail, N: 1}, first: 2, next: 3, asks: 1},
		"from a time behind all":       {start: reader.Start{Kind: reader.FromTime, N: 1 << 60}, first: 3, next: 3, asks: 1},
		"from a time before all":       {start: reader.Start{Kind: reader.FromTime, N: 1}, next: 3, asks: 1},
		"from a time, and not so many": {start: reader.Start{Kind: reader.FromTime, N: 1}, limit: 1, next: 1},
	} {
		t.Run(name, func(t *testing.T) {
			l := &oldTail{Log: st.Log(), old: old, left: 3}
			asked, got := uint64(0), c.first
			readState := func(ctx context.Context) (sequencer.State, error) {
				asked++
				return st.ReadState(ctx)
			}
			next, err := readProved(ctx, l, readState, c.start, c.limit, reader.Each(func(rs reader.Records) error {
				if len(rs.Records) > 0 && rs.First != got {
					t.Errorf("record %d comes where %d was due", rs.First, got)
				}
				got += uint64(len(rs.Records))
				return nil
			}))
			var outside *nova.Error
			switch {
			case c.outside:
				if !errors.As(err, &outside) || outside.Code != nova.CodeOutOfRange || outside.Tail.SeqNum != 3 {
					t.Errorf("%v", err)
				}
			case err != nil || next.SeqNum != c.next || got != c.next:
				t.Errorf("read up to %d, and continues at %d: %v", got, next.SeqNum, err)
			}
			if asked != c.asks {
				t.Errorf("the leader was asked %d times", asked)
			}
		})
	}
}
