package runtime_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	codecv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1"
	cd "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	jd "github.com/typedfold/fold/internal/testkit/foldtest/gen/judge/v1/judgev1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func commit(t testing.TB, b *runtime.Batch) {
	t.Helper()
	if err := b.Commit(testkit.Context(t)); err != nil {
		t.Fatal(err)
	}
}

// A batch goes through the writers of several tables, the bucket and a fold.
func TestBatchAcrossTables(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, be rig.Backend) {
		ctx, log := testkit.Context(t), rig.NewLog()
		tb := rig.Start(t, log, rig.OpenStore(t, be, t.TempDir()), rig.StartOptions{})
		routes, metas, sessions := ft.NewRouteWriter(log), ft.NewRouteMetaWriter(log), ft.NewSessionWriter(log)
		old, err := routes.Put(ctx, rig.Route("t", "old", "1"))
		if err != nil {
			t.Fatal(err)
		}
		b := runtime.NewBatch(log)
		routes.PutIn(b, rig.Route("t", "a", "1"))
		routes.UpdateIn(b, rig.Route("t", "old", "2"), old)
		metas.CreateIn(b, &foldtestv1.RouteMeta{Tenant: "t", Domain: "a", Note: "n"})
		sessions.PutIn(b, &foldtestv1.Session{Region: "eu", Id: 7, User: "u"})
		routes.DeleteIn(b, rig.RouteKey("t", "never"))
		if b.Len() != 5 || b.Revision().Seq() != 0 {
			t.Errorf("%d operations at %v", b.Len(), b.Revision())
		}
		if _, ok := routes.RevIn(b, rig.RouteKey("t", "a")); ok {
			t.Error("a batch that is not committed has revisions")
		}
		commit(t, b)
		if b.Revision().Seq() != 6 {
			t.Errorf("the batch is at %v", b.Revision())
		}
		if err := tb.Fold.WaitApplied(ctx, b.Revision()); err != nil {
			t.Fatal(err)
		}
		row, ok, err := tb.Routes.GetRow(ctx, rig.RouteKey("t", "a"))
		if rev, has := routes.RevIn(b, rig.RouteKey("t", "a")); err != nil || !ok || !has || row.Rev != rev || rev.Seq() != 2 {
			t.Errorf("%+v, %v, %v; the batch says %v", row, ok, err, rev)
		}
		row, _, err = tb.Routes.GetRow(ctx, rig.RouteKey("t", "old"))
		if rev, has := routes.RevIn(b, row.Key); err != nil || row.Value.NodeId != "2" || !has || row.Rev != rev {
			t.Errorf("%+v, %v", row, err)
		}
		if v, ok, err := tb.Metas.Get(ctx, ft.RouteMetaKey{Tenant: "t", Domain: "a"}); err != nil || !ok || v.Note != "n" {
			t.Errorf("%v, %v, %v", v, ok, err)
		}
		s, ok, err := tb.Sessions.GetRow(ctx, ft.SessionKey{Region: "eu", ID: 7})
		if rev, has := sessions.RevIn(b, s.Key); err != nil || !ok || s.Value.User != "u" || s.Value.Region != "eu" || !has || rev != s.Rev {
			t.Errorf("%+v, %v, %v", s, ok, err)
		}
		if rev, has := routes.RevIn(b, rig.RouteKey("t", "never")); !has || rev.Seq() != 6 {
			t.Errorf("the delete is at %v", rev)
		}
		if _, has := routes.RevIn(b, rig.RouteKey("t", "other")); has {
			t.Error("a row that is not in the batch has a revision of it")
		}
		// The revisions are good for the next one.
		next := runtime.NewBatch(log)
		rev, _ := routes.RevIn(b, rig.RouteKey("t", "a"))
		routes.UpdateIn(next, rig.Route("t", "a", "2"), rev)
		sessions.DeleteIn(next, s.Key, runtime.At(s.Rev), runtime.Purge())
		next.Match(b.Revision())
		commit(t, next)
		if e := entry(t, log, s.Key.String()); e.Op != kv.OpPurge || e.Version.Seq() != 8 {
			t.Errorf("after the purge: %+v", e)
		}
	})
}

// If one operation fails, all fail.
func TestBatchIsAllOrNothing(t *testing.T) {
	ctx, log := testkit.Context(t), rig.NewLog()
	w := ft.NewRouteWriter(log)
	first, err := w.Put(ctx, rig.Route("t", "a", "1"))
	if err != nil {
		t.Fatal(err)
	}
	second, err := w.Update(ctx, rig.Route("t", "a", "2"), first)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		op    func(b *runtime.Batch)
		match error
	}{
		"update": {func(b *runtime.Batch) { w.UpdateIn(b, rig.Route("t", "a", "3"), first) }, kv.ErrConflict},
		"create": {func(b *runtime.Batch) { w.CreateIn(b, rig.Route("t", "a", "3")) }, kv.ErrKeyExists},
		"delete": {func(b *runtime.Batch) { w.DeleteIn(b, rig.RouteKey("t", "a"), runtime.At(first)) }, kv.ErrConflict},
	} {
		b := runtime.NewBatch(log)
		w.PutIn(b, rig.Route("t", "b", "1"))
		c.op(b)
		w.PutIn(b, rig.Route("t", "c", "1"))
		err := b.Commit(ctx)
		var of *runtime.BatchError
		if !errors.As(err, &of) || of.Index != 1 || of.Key != rig.RouteKey("t", "a").String() || !errors.Is(err, c.match) {
			t.Errorf("%s: %v", name, err)
		}
		var conflict *runtime.ConflictError
		if name != "create" && (!errors.As(err, &conflict) || conflict.Current != kv.Revision(second.Seq()) || conflict.Expected != kv.Revision(first.Seq())) {
			t.Errorf("%s: %v", name, err)
		}
		var exists *runtime.ExistsError
		if name == "create" && (!errors.As(err, &exists) || exists.Current != kv.Revision(second.Seq())) {
			t.Errorf("%s: %v", name, err)
		}
		if _, has := w.RevIn(b, rig.RouteKey("t", "b")); has || b.Revision().Seq() != 0 {
			t.Errorf("%s: a batch that failed has revisions", name)
		}
		if got := log.Retained(); len(got) != 1 || got[0].Version.Seq() != second.Seq() {
			t.Errorf("%s: the log holds %v", name, got)
		}
	}
	b := runtime.NewBatch(log)
	w.PutIn(b, rig.Route("t", "b", "1"))
	b.Match(first)
	var match *runtime.MatchError
	if err := b.Commit(ctx); !errors.As(err, &match) || match.Want != first.Seq() || match.Got != second.Seq() || match.Bucket != "test" {
		t.Errorf("%v", err)
	}
	if err := w.Delete(ctx, rig.RouteKey("t", "a")); err != nil {
		t.Fatal(err)
	}
	b = runtime.NewBatch(log)
	w.CreateIn(b, rig.Route("t", "a", "4")) // a tombstone is no row
	b.Match(runtime.Seq(3))
	commit(t, b)
}

// bare is a bucket that can't write batches.
type bare struct{ kv.Bucket }

// All errors that can be found before sending are reported, and nothing is sent.
func TestBatchIsRefusedLocally(t *testing.T) {
	log, other := rig.NewLog(), rig.NewLog()
	w, foreign := ft.NewRouteWriter(log), ft.NewForeignWriter(kvtest.NewLog(kvtest.Options{Bucket: "elsewhere"}))
	docs := ft.NewDocWriter(log)
	b := runtime.NewBatch(log)
	w.PutIn(b, rig.Route("t", "fine", "1"))                                                              // 0
	w.PutIn(b, nil)                                                                                      // 1
	docs.PutIn(b, &foldtestv1.Doc{Path: "d", Body: strings.Repeat("x", 100)})                            // 2
	w.UpdateIn(b, rig.Route("t", "b", "1"), runtime.NewRev(rig.RouteKey("t", "c"), 5))                   // 3
	w.UpdateIn(b, rig.Route("t", "b", "1"), runtime.Rev[ft.RouteKey]{})                                  // 4
	w.DeleteIn(b, rig.RouteKey("t", "b"), runtime.At(runtime.NewRev(rig.RouteKey("t", "c"), 5)))         // 5
	w.DeleteIn(b, rig.RouteKey("t", "fine"))                                                             // 6
	ft.NewForeignWriter(log).PutIn(b, &foldtestv1.Foreign{Id: "x"})                                      // 7
	foreign.PutIn(b, &foldtestv1.Foreign{Id: "x"})                                                       // 8
	ft.NewRouteWriter(other).PutIn(b, rig.Route("t", "d", "1"))                                          // 9
	ft.NewUnsetWriter(log).CreateIn(b, &foldtestv1.Unset{})                                              // 10
	w.PutIn(b, rig.Route("t", strings.Repeat("x", runtime.MaxKeyBytes), "1"))                            // 11
	ft.NewRouteWriter(nil).PutIn(b, rig.Route("t", "e", "1"))                                            // 12
	jd.NewLeasesWriter(log).UpdateInAt(b, leaseKey("eu"), lease("x"), runtime.NewRev(leaseKey("us"), 1)) // 13
	wrong := lease("x")
	wrong.N = 4
	jd.NewLeasesWriter(log).PutInAt(b, leaseKey("eu"), wrong) // 14
	err := b.Commit(testkit.Context(t))
	var joined interface{ Unwrap() []error }
	if !errors.As(err, &joined) {
		t.Fatal(err)
	}
	got := map[int]error{}
	for _, err := range joined.Unwrap() {
		var of *runtime.BatchError
		if !errors.As(err, &of) {
			t.Errorf("%v is no BatchError", err)
			continue
		}
		got[of.Index] = err
	}
	is := map[int]func(error) bool{
		1: rejects(runtime.ValueDecode),
		2: rejects(runtime.ValueTooLarge),
		3: isA[*runtime.RevError[ft.RouteKey]],
		4: isA[*runtime.RevError[ft.RouteKey]],
		5: isA[*runtime.RevError[ft.RouteKey]],
		6: func(err error) bool {
			return isA[*runtime.DuplicateKeyError](err) && strings.Contains(err.Error(), "operation 0 already")
		},
		7:  func(err error) bool { return errors.Is(err, runtime.ErrWrongBucket) },
		8:  func(err error) bool { return errors.Is(err, runtime.ErrWrongBucket) },
		9:  func(err error) bool { return strings.Contains(err.Error(), "differs from") },
		10: rejects(runtime.KeyFieldUnset),
		11: rejects(runtime.KeyTooLong),
		12: func(err error) bool { return strings.Contains(err.Error(), "no bucket") },
		13: isA[*runtime.RevError[jd.LeasesKey]],
		14: func(err error) bool { return err != nil },
	}
	for i, ok := range is {
		if !ok(got[i]) {
			t.Errorf("operation %d: %v", i, got[i])
		}
		delete(got, i)
	}
	if len(got) > 0 {
		t.Errorf("also refused: %v", got)
	}
	if log.Calls(kvtest.PointWrite) != 0 {
		t.Errorf("%d writes were sent", log.Calls(kvtest.PointWrite))
	}
}

func isA[E error](err error) bool {
	var e E
	return errors.As(err, &e)
}

func rejects(code runtime.RejectCode) func(error) bool {
	return func(err error) bool {
		var rej *runtime.Rejection
		return errors.As(err, &rej) && rej.Code == code
	}
}

func TestBatchIsUsedOnce(t *testing.T) {
	ctx, log := testkit.Context(t), rig.NewLog()
	w := ft.NewRouteWriter(log)
	b := runtime.NewBatch(log)
	w.PutIn(b, rig.Route("t", "a", "1"))
	commit(t, b)
	w.PutIn(b, rig.Route("t", "b", "1"))
	if err := b.Commit(ctx); !errors.Is(err, runtime.ErrBatchUsed) {
		t.Errorf("%v", err)
	}
	if b.Revision().Seq() != 1 || b.Len() != 1 || len(log.Retained()) != 1 {
		t.Errorf("after a second commit: %v, %d operations, %v", b.Revision(), b.Len(), log.Retained())
	}
	failed := runtime.NewBatch(log)
	w.CreateIn(failed, rig.Route("t", "a", "2"))
	for _, want := range []error{kv.ErrKeyExists, runtime.ErrBatchUsed} {
		if err := failed.Commit(ctx); !errors.Is(err, want) {
			t.Errorf("%v, want %v", err, want)
		}
	}
	empty := runtime.NewBatch(log)
	if err := empty.Commit(ctx); err != nil || empty.Revision().Seq() != 0 {
		t.Errorf("an empty batch: %v, %v", empty.Revision(), err)
	}
	for name, broken := range map[string]func() *runtime.Batch{
		"empty with match": func() *runtime.Batch { b := runtime.NewBatch(log); b.Match(runtime.Seq(1)); return b },
		"match of nothing": func() *runtime.Batch {
			b := runtime.NewBatch(log)
			w.PutIn(b, rig.Route("t", "c", "1"))
			b.Match(nil)
			return b
		},
		"no bucket":  func() *runtime.Batch { b := runtime.NewBatch(nil); w.PutIn(b, rig.Route("t", "c", "1")); return b },
		"zero value": func() *runtime.Batch { b := new(runtime.Batch); w.PutIn(b, rig.Route("t", "c", "1")); return b },
	} {
		if err := broken().Commit(ctx); err == nil {
			t.Errorf("%s: committed", name)
		}
	}
	if n := len(log.Retained()); n != 1 {
		t.Errorf("the log holds %d messages", n)
	}
	b = runtime.NewBatch(bare{log})
	ft.NewRouteWriter(bare{log}).PutIn(b, rig.Route("t", "c", "1"))
	if err := b.Commit(ctx); !errors.Is(err, kv.ErrUnsupported) {
		t.Errorf("a bucket without batches: %v", err)
	}
}

func TestBatchWhoseOutcomeIsUnknown(t *testing.T) {
	log := rig.NewLog()
	b := runtime.NewBatch(log)
	ft.NewRouteWriter(log).PutIn(b, rig.Route("t", "a", "1"))
	log.Inject(kvtest.Fault{At: kvtest.PointWrite, AnswerLost: true})
	if err := b.Commit(testkit.Context(t)); !errors.Is(err, runtime.ErrOutcomeUnknown) {
		t.Errorf("%v", err)
	}
}

// A writer adds the same headers in a batch as outside of one.
func TestBatchKeepsTheWritersExtras(t *testing.T) {
	log := kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: kvtest.Limits{AllowTTL: true}, Now: func() time.Time { return time.Unix(1, 0) }})
	b := runtime.NewBatch(log)
	cd.NewJsonWriter(log).PutIn(b, &codecv1.Json{Id: "x", N: 1})
	ft.NewRouteWriter(log, runtime.WithTTL(time.Hour)).CreateIn(b, rig.Route("t", "a", "1"))
	commit(t, b)
	got := log.Retained()
	if len(got) != 2 || got[0].ContentType != "application/json" || !strings.HasPrefix(string(got[0].Value), "{") {
		t.Errorf("%v", got)
	}
	sealed := rig.NewLog() // takes no TTL
	b = runtime.NewBatch(sealed)
	ft.NewRouteWriter(sealed, runtime.WithTTL(time.Hour)).CreateIn(b, rig.Route("t", "a", "1"))
	if err := b.Commit(testkit.Context(t)); !errors.Is(err, kv.ErrUnsupported) {
		t.Errorf("a TTL in a bucket without: %v", err)
	}
}

func TestKeyedWriterInABatch(t *testing.T) {
	ctx, log := testkit.Context(t), rig.NewLog()
	w := jd.NewLeasesWriter(log)
	b := runtime.NewBatch(log)
	w.CreateInAt(b, leaseKey("eu"), lease("a"))
	w.PutInAt(b, leaseKey("us"), lease("b"))
	commit(t, b)
	rev, ok := w.RevIn(b, leaseKey("eu"))
	if !ok || rev.Seq() != 1 {
		t.Fatal(rev, ok)
	}
	b = runtime.NewBatch(log)
	w.UpdateInAt(b, leaseKey("eu"), lease("c"), rev)
	w.DeleteIn(b, leaseKey("us"))
	commit(t, b)
	if got := log.Retained(); len(got) != 2 || got[0].Op != kv.OpPut || got[1].Op != kv.OpDelete {
		t.Errorf("%v", got)
	}
	b = runtime.NewBatch(log)
	w.UpdateInAt(b, leaseKey("eu"), lease("d"), rev)
	if err := b.Commit(ctx); !errors.Is(err, kv.ErrConflict) {
		t.Errorf("%v", err)
	}
	b = runtime.NewBatch(log)
	w.CreateInAt(b, leaseKey("eu"), lease("d"))
	if err := b.Commit(ctx); !errors.Is(err, kv.ErrKeyExists) {
		t.Errorf("%v", err)
	}
	ended, cancel := context.WithCancel(ctx)
	cancel()
	b = runtime.NewBatch(log)
	w.PutInAt(b, leaseKey("eu"), lease("d"))
	if err := b.Commit(ended); !errors.Is(err, context.Canceled) {
		t.Errorf("%v", err)
	}
}

// noted is a bucket by value that Go can't always compare.
type noted struct {
	runtime.Bucket
	notes any
}

func TestBatchOfABucketThatCannotBeCompared(t *testing.T) {
	log := rig.NewLog()
	b := runtime.NewBatch(noted{log, []string{"x"}})
	ft.NewRouteWriter(noted{log, []string{"y"}}).PutIn(b, rig.Route("t", "a", "1"))
	if b.Len() != 1 {
		t.Errorf("%d operations", b.Len())
	}
	var unsupported *runtime.UnsupportedError
	if err := b.Commit(testkit.Context(t)); !errors.As(err, &unsupported) { // so the operation itself was good
		t.Error(err)
	}
}
