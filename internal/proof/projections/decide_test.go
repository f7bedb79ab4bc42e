package projections

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/protocol"
)

type landFunc = func() protocol.DecideAnswer

func always(changes ...*pb.Change) func(tf.TallyView) ([]*pb.Change, error) {
	return func(tf.TallyView) ([]*pb.Change, error) { return changes, nil }
}

// TestDecideSchedules gives the first three attempts of a decision every combination of fates. Its result must agree with
// the stream.
func TestDecideSchedules(t *testing.T) {
	fates := []string{"answered", "overtaken", "reply lost", "request lost", "lost and overtaken", "late", "unavailable", "refused"}
	inWorld(t, func(w *world) {
		p, n := w.live(w.TempDir(), options("1", 0)), len(fates)
		for i := range n * n * n {
			plan, attempt, refused := []string{fates[i%n], fates[i/n%n], fates[i/n/n]}, 0, false
			late := func() protocol.DecideAnswer { return 0 }
			w.answer = func(land landFunc) protocol.DecideAnswer {
				late()
				if attempt++; attempt > len(plan) {
					return land()
				}
				switch plan[attempt-1] {
				case "overtaken":
					w.add(&pb.Change{Group: "other", Name: "x"})
					return land()
				case "answered":
					return land()
				case "reply lost":
					land()
				case "lost and overtaken":
					w.add(&pb.Change{Group: "other", Name: "x"})
				case "late":
					late = land
				case "unavailable":
					return protocol.DecideUnavailable
				case "refused":
					refused = true
					return protocol.DecideRefused
				}
				return protocol.DecideUnknown
			}
			own := &pb.Change{Group: "own", Name: fmt.Sprint(i), Delta: 1}
			end, err := p.Decide(w.ctx, always(own, own))
			applied := p.Cursor().Revision()
			late()
			testkit.Check(p.WaitApplied(w.ctx, runtime.Seq(w.tail())))
			row, has, _ := p.Counter.GetRow(w.ctx, tf.CounterKey{Group: own.Group, Name: own.Name})
			if err == nil && (row.Value.GetTotal() != 2 || row.Rev.Seq() != end.Seq() || applied < end.Seq()) || err != nil && (has || !refused) {
				w.Fatalf("%q: Decide = %d, %v; the row is %v", plan, end, err, row)
			}
		}
	})
}

func TestDecideAsksAgainOnlyIfItsReadsChanged(t *testing.T) {
	type read = func(context.Context, tf.CounterTable)
	get := func(name string) read {
		return func(ctx context.Context, t tf.CounterTable) {
			testkit.Value(t.Has(ctx, tf.CounterKey{Group: "g", Name: name}))
		}
	}
	count := func(ctx context.Context, t tf.CounterTable) { testkit.Value(t.Count(ctx, tf.CounterByGroup("g"))) }
	first := func(ctx context.Context, t tf.CounterTable) { _, _, _ = t.First(ctx, tf.CounterAll()) }
	index := func(ctx context.Context, t tf.CounterTable) { testkit.Value(t.CountByTotal(ctx, 7)) }
	for name, c := range map[string]struct {
		read  read
		other *pb.Change
		calls int
	}{
		"another row":       {get("b"), &pb.Change{Group: "g", Name: "c"}, 1},
		"its row":           {get("b"), &pb.Change{Group: "g", Name: "b", Delta: 1}, 2},
		"its row deleted":   {get("b"), &pb.Change{Group: "g", Name: "c", Merge: true}, 2},
		"its absent row":    {get("c"), &pb.Change{Group: "g", Name: "c"}, 2},
		"outside its range": {count, &pb.Change{Group: "h", Name: "c"}, 1},
		"end of its range":  {count, &pb.Change{Group: "g", Name: "c"}, 2},
		"after the first":   {first, &pb.Change{Group: "g", Name: "c"}, 1},
		"before the first":  {first, &pb.Change{Group: "g", Name: "a"}, 2},
		"the first":         {first, &pb.Change{Group: "g", Name: "b", Delta: 1}, 2},
		"another entry":     {index, &pb.Change{Group: "g", Name: "c", Delta: 8}, 1},
		"its entry":         {index, &pb.Change{Group: "g", Name: "c", Delta: 7}, 2},
	} {
		for _, result := range []string{"records", "none", "error"} {
			inWorld(t, func(w *world) {
				w.add(&pb.Change{Group: "g", Name: "b"})
				p, calls, wantTail, wantErr := w.live(w.TempDir(), options("1", 0)), 0, uint64(2), error(nil)
				_, err := p.Decide(w.ctx, func(v tf.TallyView) ([]*pb.Change, error) {
					if calls++; calls == 1 {
						w.add(c.other)
					}
					c.read(w.ctx, v.Counter)
					switch result {
					case "none":
						return nil, nil
					case "error":
						wantErr = errFault
					default:
						wantTail = 3
					}
					return []*pb.Change{{Group: "own", Name: "x"}}, wantErr
				})
				if err != wantErr || calls != c.calls || w.tail() != wantTail {
					w.Errorf("%s, %s: %d calls, want %d; tail %d, error %v", name, result, calls, c.calls, w.tail(), err)
				}
			})
		}
	}
}

func TestDecideErrors(t *testing.T) {
	inWorld(t, func(w *world) {
		down := make(chan struct{})
		w.call = func() error {
			select {
			case <-down:
				return projection.Unavailable(errFault)
			default:
				return nil
			}
		}
		p, one := w.live(w.TempDir(), options("1", 0)), always(&pb.Change{Group: "g", Name: "a"})
		_, err := p.Decide(w.ctx, always(&pb.Change{Group: "g", Name: "a", Refuse: true}))
		if e, ok := errors.AsType[*runtime.AppendedError](err); !ok || e.End != 1 || !errors.As(err, new(*runtime.Rejection)) {
			w.Errorf("a record that is set aside: %v", err)
		}
		if _, err := p.Decide(w.ctx, always(nil)); err == nil || w.tail() != 1 {
			w.Errorf("a nil record: %v", err)
		}
		func() {
			defer func() { _ = recover() }()
			_, _ = p.Decide(w.ctx, func(tf.TallyView) ([]*pb.Change, error) { panic("frees the turn and the snapshot") })
		}()
		synctest.Wait() // the watch stays open
		close(down)
		for _, a := range []protocol.DecideAnswer{protocol.DecideAppended, protocol.DecideUnknown, protocol.DecideUnavailable} {
			w.answer = func(landFunc) protocol.DecideAnswer { return a }
			ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
			_, err := p.Decide(ctx, one)
			cancel()
			if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, runtime.ErrOutcomeUnknown) != (a == protocol.DecideUnknown) ||
				errors.Is(err, runtime.ErrNotWritten) != (a == protocol.DecideUnavailable) ||
				errors.As(err, new(*runtime.AppendedError)) != (a == protocol.DecideAppended) {
				w.Errorf("answer %d with the stream down: %v", a, err)
			}
		}
		closed := make(chan error)
		time.AfterFunc(time.Minute, func() { closed <- p.Close() })
		for range 2 {
			if _, err := p.Decide(w.ctx, one); !errors.Is(err, runtime.ErrStopped) {
				w.Errorf("during and after Close: %v", err)
			}
		}
		testkit.Check(testkit.Receive(w, "Close returns", closed))
	})
}
