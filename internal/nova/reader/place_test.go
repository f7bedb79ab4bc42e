package reader

import (
	"context"
	"math/rand/v2"
	"sort"
	"testing"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
)

// sliceLog is a log in memory that counts the calls of From.
type sliceLog struct {
	Log
	frames []jslog.Stored
	probes int
}

// newSliceLog returns a log of 2,000 sequences. A negative number of records stands for a control message.
func newSliceLog(records func(seq int) int) *sliceLog {
	l := &sliceLog{}
	var state frame.State
	for seq := 1; seq <= 2000; seq++ {
		n := records(seq)
		if n < 0 {
			continue
		}

		f := frame.Frame{State: state}
		if n > 0 {
			f.Batches = []frame.Batch{{Records: make([]nova.Record, n)}}
		}
		l.frames = append(l.frames, jslog.Stored{Seq: uint64(seq), Payload: frame.Append(nil, &f)})
		state = f.After()
	}
	return l
}

func (l *sliceLog) Last(context.Context) (jslog.Stored, error) { return l.frames[len(l.frames)-1], nil }

func (l *sliceLog) From(_ context.Context, seq uint64) (jslog.Stored, error) {
	l.probes++
	return l.frames[sort.Search(len(l.frames), func(i int) bool { return l.frames[i].Seq >= seq })], nil
}

func TestSearchRecordAgreesWithBisection(t *testing.T) {
	random := func(seq int) *rand.Rand { return rand.New(rand.NewPCG(1, uint64(seq))) }
	for name, c := range map[string]struct {
		records func(seq int) int
		share   float64 // of bisection's probes
	}{
		"equal":               {func(int) int { return 100 }, 0.1},
		"unequal":             {func(seq int) int { return 1 << random(seq).IntN(10) }, 0.6},
		"fences and renewals": {func(seq int) int { return random(seq).IntN(6) - 3 }, 0.6},
		"large frames last":   {func(seq int) int { return 1 + seq/1950*999 }, 1},
		"large frames first":  {func(seq int) int { return 1 + (2000-seq)/1950*999 }, 1},
		"rare large frames":   {func(seq int) int { return 1 + seq%300/299*999 }, 1.25},
	} {
		t.Run(name, func(t *testing.T) {
			l := newSliceLog(c.records)
			bisected := *l
			b, err := boundsOf(t.Context(), l)
			if err != nil {
				t.Fatal(err)
			}

			for i := range uint64(301) {
				record := i * (b.last.state.Next - 1) / 300
				want, _ := search(t.Context(), &bisected, b, func(f frame.State) bool { return f.Next <= record })
				got, err := searchRecord(t.Context(), l, b, record)
				if err != nil || got.Seq != want.Seq || got.state != want.state {
					t.Fatalf("record %d: got frame %d, %v; want %d", record, got.Seq, err, want.Seq)
				}
			}

			t.Logf("%d probes, and %d by bisection", l.probes, bisected.probes)
			if limit := int(c.share * float64(bisected.probes)); l.probes > limit {
				t.Errorf("got %d probes, want at most %d", l.probes, limit)
			}
		})
	}
}
