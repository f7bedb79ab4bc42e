package node

import (
	"context"
	"testing"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestRetentionKeepsMaxBytes: with frames of uneven sizes, the oldest are removed only as far as MaxBytes remain.
func TestRetentionKeepsMaxBytes(t *testing.T) {
	ctx := testkit.Context(t)
	for name, memory := range map[string]bool{"files": false, "memory": true} {
		t.Run(name, func(t *testing.T) {
			n, _ := testNode(t, natstest.New(t))
			const limit = 1_000_000
			if err := n.Create(ctx, addr, jslog.Config{Memory: memory, Retention: jslog.Retention{MaxBytes: limit}}); err != nil {
				t.Fatal(err)
			}
			s := stream(t, n)
			r := testkit.Rand(t, 1, 2)
			var sizes []uint64
			describe := func() uint64 {
				d, err := s.log.Describe(ctx)
				if err != nil {
					t.Fatal(err)
				}
				return d.Bytes - s.log.ControlBytes()
			}
			for range 40 { // half of them small and old, half of them large and new, and then the other way round
				for _, most := range []int{100, 100_000, 100_000, 100} {
					a := one("")
					a.Records[0].Body = make([]byte, 1+r.IntN(most))
					sizes = append(sizes, uint64(len(a.Records[0].Body)))
					if _, err := s.Append(ctx, a); err != nil {
						t.Fatal(err)
					}
				}
				before := describe()
				if err := s.retain(ctx, new(retained)); err != nil {
					t.Fatal(err)
				}
				after := describe()
				first := s.first(ctx, t)
				if before > limit && after < limit || before <= limit && after != before {
					t.Fatalf("%d bytes, of which %d are left: the limit is %d", before, after, limit)
				}
				// The oldest frame that is left would be gone if it were not needed; the estimate is off by a little for each
				// message of the log at most.
				const slack = 4096
				if first < uint64(len(sizes))-1 && after > limit+sizes[first]+slack {
					t.Fatalf("%d bytes are left, of which the oldest frame has %d: the limit is %d", after, sizes[first], limit)
				}
			}
			if s.first(ctx, t) == 0 {
				t.Error("nothing was removed")
			}
		})
	}
}

// first returns the number of the first record that is left.
func (s *Stream) first(ctx context.Context, t *testing.T) uint64 {
	t.Helper()
	at, err := s.log.From(ctx, 1)
	if err != nil {
		t.Fatal(err)
	}
	_, state, err := frame.ParseHead(at.Payload)
	if err != nil {
		t.Fatal(err)
	}
	return state.Next
}

// TestSmallMaxBytes: with a limit that the log's own messages exceed, the newest record is left.
func TestSmallMaxBytes(t *testing.T) {
	ctx := testkit.Context(t)
	n, _ := testNode(t, natstest.New(t))
	if err := n.Create(ctx, addr, jslog.Config{Retention: jslog.Retention{MaxBytes: 1}}); err != nil {
		t.Fatal(err)
	}
	s := stream(t, n)
	for range 50 {
		a := one("")
		a.Records = append(a.Records, nova.Record{Body: make([]byte, 1000)})
		if _, err := s.Append(ctx, a); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.retain(ctx, new(retained)); err != nil {
		t.Fatal(err)
	}
	if first := s.first(ctx, t); first != 98 {
		t.Errorf("the first record that is left is %d", first)
	}
}

// trimmedLog has frames of 10 bytes from first to 100, and a limit of 30 frames. It is trimmed before each step of a
// reader.
type trimmedLog struct {
	first uint64
	steps int
	trim  func(step int) (frames uint64)
}

func (l *trimmedLog) step() uint64 {
	l.steps++
	l.first = min(l.first+l.trim(l.steps), 100)
	return l.first
}

func (l *trimmedLog) ControlBytes() uint64 { return 0 }

func (l *trimmedLog) Sizes(_ context.Context, take func(seq, bytes uint64) bool) error {
	for seq := l.step(); seq <= 100 && take(seq, 10); {
		seq = max(seq+1, l.step())
	}
	return nil
}

func (l *trimmedLog) From(context.Context, uint64) (jslog.Stored, error) {
	return jslog.Stored{Seq: l.step()}, nil
}

func (l *trimmedLog) Usage(context.Context) (jslog.Usage, error) {
	removed := l.step() - 1
	return jslog.Usage{Retention: Retention{MaxBytes: 300}, Bytes: 10 * (100 - removed), Removed: removed}, nil
}

func TestMaxBytesIsExactBesideATrim(t *testing.T) {
	ctx := testkit.Context(t)
	for at := range 80 {
		for frames := range uint64(100) {
			l := &trimmedLog{first: 1, trim: func(step int) uint64 {
				if step == at {
					return frames
				}
				return 0
			}}
			before, complete, err := overBytes(ctx, l, testkit.Value(l.Usage(ctx)))
			testkit.Must(t, err)

			got := max(before, l.first)
			want := max(71, l.first)
			if got > want || complete && got != want {
				t.Fatalf("%d frames trimmed at step %d: the first frame is %d, want %d", frames, at, got, want)
			}
		}
	}
}

func TestMaxBytesAppliesBesideSteadyTrims(t *testing.T) {
	ctx := testkit.Context(t)
	l := &trimmedLog{first: 1, trim: func(step int) uint64 { return uint64(step % 2) }}

	before, _, err := overBytes(ctx, l, testkit.Value(l.Usage(ctx)))
	if err != nil || before < 70 || before > 71 {
		t.Errorf("got log sequence %d, %v; want 70 or 71", before, err)
	}
}
