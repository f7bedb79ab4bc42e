package diverge

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold/runtime/kv"
)

// logOf returns a log with a put of each key, from revision 1 on. "" is a revision whose message is gone.
func logOf(keys ...string) *keyedLog {
	l := newKeyedLog()
	for i, key := range keys {
		if key != "" {
			l.store(kv.Update{Key: key, Version: kv.Revision(uint64(i + 1)), UnixNano: int64(i + 1), Op: kv.OpPut})
		}
	}
	return l
}

var errRead = errors.New("the read has failed")

// failingLog fails the call that takes left to 0.
type failingLog struct {
	Log
	left *atomic.Int64
}

func failOr[T any](l failingLog, v T, err error) (zero T, _ error) {
	if l.left.Add(-1) == 0 {
		return zero, errRead
	}
	return v, err
}

func (l failingLog) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := l.Log.Info(ctx)
	return failOr(l, info, err)
}

func (l failingLog) Entry(ctx context.Context, key string) (kv.Entry, error) {
	e, err := l.Log.Entry(ctx, key)
	return failOr(l, e, err)
}

func (l failingLog) EntryAt(ctx context.Context, revision uint64) (kv.Entry, error) {
	e, err := l.Log.EntryAt(ctx, revision)
	return failOr(l, e, err)
}

func (l failingLog) EntryFrom(ctx context.Context, revision uint64) (kv.Entry, error) {
	e, err := l.Log.EntryFrom(ctx, revision)
	return failOr(l, e, err)
}

func (l failingLog) VersionsAfter(ctx context.Context, revision uint64) iter.Seq2[kv.KeyVersion, error] {
	if l.left.Add(-1) == 0 {
		return func(yield func(kv.KeyVersion, error) bool) { yield(kv.KeyVersion{}, errRead) }
	}
	return l.Log.VersionsAfter(ctx, revision)
}

func TestAComparisonWithAFailedReadHasNoResult(t *testing.T) {
	for name, c := range map[string]struct {
		mirror, origin *keyedLog
		last           Result
	}{
		"equal logs":      {logOf("a", "b", "c"), logOf("a", "b", "c"), Result{Mark: 2}},
		"a purged origin": {logOf("a", "b", "c"), logOf("", "", "c"), Result{Mark: 2}},
		"a parted mirror": {logOf("a", "", "c"), logOf("a", "b", "c"), Result{Parted: "earlier", Key: "b"}},
	} {
		t.Run(name, func(t *testing.T) {
			for failing := int64(1); ; failing++ {
				var left atomic.Int64
				left.Store(failing)
				p := Pair{Mirror: failingLog{c.mirror, &left}, Origin: failingLog{c.origin, &left}}
				r, err := CompareOnce(t.Context(), p, c.last, Differs)
				if left.Load() > 0 { // every read has had its turn
					if err != nil || r.Parted != c.last.Parted {
						t.Errorf("without a failure: got %+v, %v; want the difference %q", r, err, c.last.Parted)
					}
					return
				}
				if !errors.Is(err, errRead) {
					t.Errorf("read %d fails: got %+v, %v; want the error of that read", failing, r, err)
				}
			}
		})
	}
}

func TestAComparisonReportsTheFirstDifference(t *testing.T) {
	p := Pair{Mirror: logOf("a", "lost", "", "d"), Origin: logOf("a", "", "skipped", "d")}
	r, err := CompareOnce(t.Context(), p, Result{Parted: "earlier"}, Differs)
	if err != nil || r.Key != "lost" || r.Through != 1 {
		t.Errorf("got %+v, %v; want a difference for key lost, after revision 1", r, err)
	}
}

func TestAMirrorStaysPartedUntilItsKeyIsWrittenAgain(t *testing.T) {
	last := Result{Parted: "earlier", Key: "b", Through: 1, Mark: 1}
	p := Pair{Mirror: logOf("a", "", "c"), Origin: logOf("a", "b", "c")}
	if r, err := Compare(t.Context(), p, last); err != nil || r != last {
		t.Errorf("before the write: got %+v, %v; want %+v", r, err, last)
	}
	p = Pair{Mirror: logOf("a", "", "c", "b"), Origin: logOf("a", "b", "c", "b")}
	want := Result{Through: 4, Mark: 4}
	if r, err := Compare(t.Context(), p, last); err != nil || r != want {
		t.Errorf("after the write: got %+v, %v; want %+v", r, err, want)
	}
}

// lateLog is a mirror that began at a later revision.
type lateLog struct {
	Log
	first uint64
}

func (l lateLog) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := l.Log.Info(ctx)
	info.First = l.first
	return info, err
}

func TestAMirrorThatBeganLaterIsComparedFromThere(t *testing.T) {
	ours, theirs := make([]string, 100), make([]string, 100)
	for i := range theirs {
		theirs[i] = fmt.Sprint("k", i)
	}
	copy(ours[90:], theirs[90:])
	origin := logOf(theirs...)
	p := Pair{Mirror: lateLog{logOf(ours...), 91}, Origin: origin, Partial: true}
	r, err := CompareOnce(t.Context(), p, Result{}, Differs)
	want := Result{Through: 100, Mark: 100}
	if listed := origin.listed.Load(); err != nil || r != want || listed != 10 {
		t.Errorf("got %+v, %v after listing %d messages; want %+v after 10", r, err, listed, want)
	}
}
