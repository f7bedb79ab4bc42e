package projections

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
)

func TestRowsDependOnNeitherBatchesNorCache(t *testing.T) {
	for seed := range testkit.Seeds(t, 5) {
		inWorld(t, func(w *world) {
			w.fill(seed, 150)
			digests := map[runtime.Digest]bool{}
			for _, batch := range []int{1, 7, 0} {
				for _, cache := range []int{1, 1500, 0} {
					o := options("1", batch)
					o.CacheBytes, o.Batch.BulkMax = cache, int(seed%2)
					snap := testkit.Value(w.live(w.TempDir(), o).Snapshot())
					digests[testkit.Value(snap.Digest(w.ctx))] = true
					testkit.Check(snap.Close())
				}
			}
			if len(digests) != 1 {
				w.Errorf("seed %d gives %d digests", seed, len(digests))
			}
		})
	}
}

// TestFarBehindCommitsSeldom loses the watch once, and fails a hook once.
func TestFarBehindCommitsSeldom(t *testing.T) {
	inWorld(t, func(w *world) {
		w.fill(1, 100)
		o, lost, hook := options("1", 5), &fault{n: 42}, &fault{n: 1}
		fail := func(f *fault) error {
			if f.strikes("") {
				return errFault
			}
			return nil
		}
		w.call = func() error { return fail(lost) }
		var commits []int
		o.Batch.BulkMax, o.OnApplied = 10, func(a runtime.Applied) { commits = append(commits, a.Updates) }
		o.Tables = []runtime.TableConfig{runtime.ForTable(tf.CounterDesc, tf.WithCounterHooks(tf.CounterHookFuncs{
			Apply: func(context.Context, []tf.CounterEvent) error { return fail(hook) },
		}))}
		w.live(w.TempDir(), o)
		if !slices.Equal(commits, []int{40, 60}) {
			w.Errorf("commits of %v records", commits)
		}
	})
}

func TestFailingApplyStops(t *testing.T) {
	for _, version := range []string{"1", "2"} { // live, and in a rebuild
		inWorld(t, func(w *world) {
			dir, failures := w.TempDir(), 0
			w.fill(1, 20)
			testkit.Check(w.live(dir, options("1", 0)).Close())
			w.add(&pb.Change{Group: "g", Name: "a"})
			p := testkit.Value(w.project(w.open(dir), func(tx *tf.TallyTx, r tf.TallyRecord) error {
				err := applyOf(version)(tx, r)
				if r.SeqNum < 20 {
					return err
				}
				failures++
				return errFault
			}, options(version, 0)))
			err := w.stopped(p)
			if e, ok := errors.AsType[*runtime.ApplyError](err); !ok || e.SeqNum != 20 || e.Err != errFault || failures != runtime.MaxFailures {
				w.Errorf("after %d failures: %v", failures, err)
			}
			if !strings.Contains(runtime.Hint(err), "correct apply") || w.served(p) != "1" || p.Cursor().Revision() != 20 {
				w.Errorf("status %+v", p.Status())
			}
		})
	}
}

func TestHookCannotRejectARow(t *testing.T) {
	inWorld(t, func(w *world) {
		w.fill(1, 20)
		o := options("1", 0)
		o.Tables = []runtime.TableConfig{runtime.ForTable(tf.CounterDesc, tf.WithCounterHooks(tf.CounterHookFuncs{
			Apply: func(_ context.Context, events []tf.CounterEvent) error { return runtime.Reject(events[0], errFault) },
		}))}
		p := testkit.Value(w.project(w.open(w.TempDir()), applyOf("1"), o))
		if err := w.stopped(p); !errors.Is(err, errFault) || !p.Cursor().IsNone() {
			w.Errorf("at %v: %v", p.Cursor(), err)
		}
	})
}

// TestDuringARebuild holds a rebuild in apply, and then in a hook while its rows are moved.
func TestDuringARebuild(t *testing.T) {
	inWorld(t, func(w *world) {
		dir, o := w.TempDir(), options("2", 1)
		w.fill(2, 30)
		testkit.Check(w.live(dir, options("1", 0)).Close())
		applying, moving := make(chan struct{}), make(chan struct{})
		o.Tables = []runtime.TableConfig{runtime.ForTable(tf.CounterDesc, tf.WithCounterHooks(tf.CounterHookFuncs{
			Apply: func(context.Context, []tf.CounterEvent) error { <-moving; return nil },
		}))}
		var progress runtime.RebuildProgress
		o.Events.Rebuild = func(p runtime.RebuildProgress) { progress = p }
		p := testkit.Value(w.project(w.open(dir), func(tx *tf.TallyTx, r tf.TallyRecord) error {
			if r.SeqNum >= 10 {
				<-applying
			}
			return applyOf("2")(tx, r)
		}, o))
		watched, decidedOn := map[tf.CounterKey]int64{}, ""
		go func() {
			for e, err := range p.Counter.Watch(w.ctx, nil, runtime.WithInitial()) {
				delete(watched, e.Key)
				if err == nil && e.Op == runtime.OpPut {
					watched[e.Key] = e.New.Total
				}
			}
		}()
		go func() {
			testkit.Value(p.Decide(w.ctx, func(tf.TallyView) ([]*pb.Change, error) { decidedOn += w.served(p); return nil, nil }))
		}()
		synctest.Wait()
		if s := p.Status(); w.served(p) != "1" || s.State != runtime.StateRepairing || s.Applied != 30 || s.Progress.Keys != progress.Done || progress.Done < 10 || progress.Total != 30 {
			w.Errorf("while it is built: %+v, %+v", s, progress)
		}
		close(applying)
		synctest.Wait()
		want, _ := w.truth("2", 30)
		if _, err := p.Export(w.ctx, w.TempDir()); err == nil || w.served(p) != "2" || testkit.Value(p.Counter.Count(w.ctx, tf.CounterAll())) != uint64(len(want)) {
			w.Errorf("while it is moved: version %q, export: %v", w.served(p), err)
		}
		close(moving)
		w.verify(p, "2")
		synctest.Wait()
		if !maps.Equal(watched, want) || decidedOn != "2" {
			w.Errorf("decided on version %q; watched %v, want %v", decidedOn, watched, want)
		}
	})
}

func TestTrimmedStream(t *testing.T) {
	inWorld(t, func(w *world) {
		source, good, o := w.source(), w.source(), options("1", 0)
		w.fill(1, 19)
		w.export(source, "1")
		w.fill(2, 1)
		w.export(source, "2")
		w.export(good, "1")
		w.fill(3, 5)
		w.first, o.Repair.Source = 20, source
		err := w.stopped(testkit.Value(w.project(w.open(w.TempDir()), applyOf("1"), o)))
		if e, ok := errors.AsType[*runtime.RebuildError](err); !ok || e.First != 20 || e.Tail != 25 || !errors.Is(err, runtime.ErrCursorExpired) ||
			!strings.Contains(err.Error(), `"2-20": it is of version "2"`) || !strings.Contains(err.Error(), "record 19 is needed") {
			w.Errorf("without a usable artifact: %v", err)
		}
		o.Repair.Source = good
		p := w.live(w.TempDir(), o)
		if r := testkit.Value(p.Replay(w.ctx)); r.From != 20 || r.Differences != 0 || p.Status().Repair.Artifact != "1-20" {
			w.Errorf("replay %+v, repair %+v", r, p.Status().Repair)
		}

		// The stream is trimmed past a running node, whose cached rows must not outlast the restore.
		w.fill(4, 10)
		w.verify(p, "1")
		synctest.Wait()
		asleep := w.grown
		w.grown = make(chan struct{})
		w.fill(5, 10)
		other := w.live(w.TempDir(), o)
		testkit.Value(other.Export(w.ctx, filepath.Join(good.Dir, "later")))
		testkit.Check(other.Close())
		w.first = w.tail()
		close(asleep)
		w.verify(p, "1")
		w.fill(6, 10)
		w.verify(p, "1")
	})
}

func TestChangedStream(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*world)
		want   error
	}{
		"replaced":  {func(w *world) { w.created, w.records = w.created.Add(time.Second), nil; w.fill(2, 30) }, runtime.ErrLogReplaced},
		"emptied":   {func(w *world) { w.created, w.records = w.created.Add(time.Second), nil }, runtime.ErrLogReplaced},
		"shorter":   {func(w *world) { w.records = w.records[:15] }, runtime.ErrLogRewound},
		"rewritten": {func(w *world) { w.records = w.records[:15]; w.fill(2, 10) }, runtime.ErrLogRewound},
	} {
		inWorld(t, func(w *world) {
			dir, o := w.TempDir(), options("1", 0)
			w.fill(1, 20)
			testkit.Check(w.live(dir, o).Close())
			c.change(w)
			for _, version := range []string{"1", "2"} {
				p := testkit.Value(w.project(w.open(dir), applyOf(version), options(version, 0)))
				if _, err := p.Decide(w.ctx, always(&pb.Change{})); !errors.Is(err, c.want) || p.Cursor().Revision() != 20 {
					w.Errorf("%s, version %s: at %v: %v", name, version, p.Cursor(), err)
				}
				hint := runtime.Hint(w.stopped(p))
				if !strings.Contains(hint, "power cut") || !strings.Contains(hint, "move its store directory away") {
					w.Errorf("%s, version %s: the hint names no cause, or gives up the rows: %s", name, version, hint)
				}
				testkit.Check(p.Close())
			}
			o.Repair.AdoptNewLog = true
			testkit.Check(w.live(dir, o).Close())
			w.fill(3, 5)
			w.live(dir, options("1", 0))
		})
	}
}

func TestReplayFindsAClock(t *testing.T) {
	inWorld(t, func(w *world) {
		var busy atomic.Bool
		w.fill(1, 40)
		p := testkit.Value(w.project(w.open(w.TempDir()), func(tx *tf.TallyTx, r tf.TallyRecord) error {
			if r.Value.Group == "clock" {
				r.Value.Delta = time.Now().Unix()
			}
			if busy.Swap(false) { // the stream grows during the replay
				w.add(&pb.Change{Group: "clock", Name: "now"})
				time.Sleep(time.Second)
			}
			return applyOf("1")(tx, r)
		}, options("1", 5)))
		testkit.Check(p.WaitHydrated(w.ctx))
		busy.Store(true)
		if r := testkit.Value(p.Replay(w.ctx)); r.Cursor != 40 || r.Differences != 0 || r.Stored != r.Replayed {
			w.Errorf("before the clock is read: %+v", r)
		}
		if r := testkit.Value(p.Replay(w.ctx)); r.Differences != 1 || r.Keys[0] != "counter.clock.now" || r.Stored == r.Replayed {
			w.Errorf("after: %+v", r)
		}
	})
}
