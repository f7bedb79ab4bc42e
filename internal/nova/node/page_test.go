package node

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestPagesDownloadLittle(t *testing.T) {
	for name, c := range map[string]struct {
		frames, records, size int // of the frames that follow one with a single short record
		from, maxBytes        uint64
	}{
		"at the start":        {30, 1000, 128, 0, 700_000},
		"inside a frame":      {30, 1000, 128, 5500, 600_000},
		"across two frames":   {30, 1000, 128, 5950, 750_000},
		"up to the tail":      {30, 1000, 128, 29_950, 400_000},
		"across many frames":  {500, 5, 1000, 103, 400_000},
		"more than estimated": {300, 1, 10_000, 0, 2_400_000},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := testkit.Context(t)
			n, nc := testNode(t, natstest.New(t))
			testkit.Must(t, n.Create(ctx, addr, jslog.Config{Memory: true}))
			s := stream(t, n)
			testkit.Value(s.Append(ctx, one("0")))
			bodies := [][]byte{[]byte("0")}
			for range c.frames {
				records := make([]nova.Record, c.records)
				for i := range records {
					records[i].Body = fmt.Appendf(nil, "%0*d", c.size, len(bodies))
					bodies = append(bodies, records[i].Body)
				}
				testkit.Value(s.Append(ctx, Append{Records: records}))
			}

			var got [][]byte
			before := nc.Stats().InBytes
			_, err := s.Read(ctx, Start{N: c.from}, 100, false, Each(func(rs Records) error {
				for _, r := range rs.Records {
					got = append(got, bytes.Clone(r.Body))
				}
				return nil
			}))
			want := bodies[c.from:min(int(c.from)+100, len(bodies))]
			if err != nil || !slices.EqualFunc(got, want, bytes.Equal) {
				t.Fatalf("got %d records, %v; want the %d from %d", len(got), err, len(want), c.from)
			}

			testkit.Must(t, nc.Flush())
			took := nc.Stats().InBytes - before
			t.Logf("the page took %d bytes", took)
			if took > c.maxBytes {
				t.Errorf("the page took %d bytes, want at most %d", took, c.maxBytes)
			}
		})
	}
}

func TestPagesTakeFewRequests(t *testing.T) {
	type batch struct{ records, size int }
	events := slices.Repeat([]batch{{1, 40}}, 900)
	documents := slices.Repeat([]batch{{1, 50}, {1, 50}, {1, 50}, {1, 400_000}}, 8)

	for name, c := range map[string]struct {
		appends  []batch
		maxPulls int
	}{
		"single events":        {events, 1},
		"mixed sizes":          {documents, 3},
		"events after a batch": {append([]batch{{100, 40}}, events...), 3},
		"mixed batches":        {slices.Repeat([]batch{{20, 40}, {1, 40}, {3, 40}, {1, 40}}, 40), 3},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				ctx := testkit.Context(t)
				n, nc := testNode(t, natstest.New(t))
				testkit.Must(t, n.Create(ctx, addr, jslog.Config{Memory: true}))
				s := stream(t, n)

				var want uint64
				for _, b := range c.appends {
					records := slices.Repeat([]nova.Record{{Body: make([]byte, b.size)}}, b.records)
					testkit.Value(s.Append(ctx, Append{Records: records}))
					want += uint64(b.records)
				}

				pulls := testkit.Value(nc.SubscribeSync("$JS.API.CONSUMER.MSG.NEXT.>"))
				next, err := s.Read(ctx, Start{}, 1000, false, Each(func(Records) error { return nil }))
				if err != nil || next.SeqNum != want {
					t.Fatalf("the page ends at %d with %v, want %d and nil", next.SeqNum, err, want)
				}

				testkit.Must(t, nc.Flush())
				if got, _, _ := pulls.Pending(); got == 0 || got > c.maxPulls {
					t.Errorf("the page took %d pull requests, want 1 to %d", got, c.maxPulls)
				}
			})
		})
	}
}
