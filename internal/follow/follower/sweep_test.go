package follower

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// The fold has k at revision 1. Revision 2 replaces it, and is replaced after the reading, so the watch skips it.
func TestSweepKeepsAKeyThatIsRewrittenAfterTheReading(t *testing.T) {
	s, err := logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{Durability: logstore.None})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close() }()
	log := kvtest.NewLog(kvtest.Options{Limits: kvtest.Limits{MaxAge: time.Hour}})
	put := func(key string) kv.Update {
		return kv.Update{Key: key, Op: kv.OpPut, Value: []byte("v"), Version: kv.Revision(log.Set(key, "v"))}
	}
	k1, _, j3 := put("k"), put("k"), put("j")
	info := log.Bounds()
	k4 := put("k")
	if err := s.Apply(t.Context(), &store.Batch{Updates: []kv.Update{k1, j3}}, kv.CursorAt(3)); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		mirror := repair.Tables{Kind: func(string) protocol.RowKind { return protocol.RowMirrored }, Mirror: true}
		f := New(Config{Store: s, Watcher: log, Reader: log, Tables: mirror, Repair: repair.Options{Chunk: 1}})
		ow := &openWatch{reading: &reading{info: info, asked: 1}, gaps: newGapDetector(kv.OpenRequest{After: kv.CursorAt(1)}, info, f.log.markerRules)}
		f.ctx, ow.ctx = t.Context(), t.Context()
		f.log.opened(ow.reading)
		f.observeGaps(ow, []kv.Update{j3}, &kv.Delivery{})
		f.m, _ = machine.New(machine.Config{}, kv.Cursor{Version: j3.Version, SeenEvicting: true}, kv.PendingAudit{})
		f.updateStatus()
		done := make(chan error, 1)
		go func() { done <- f.sweep(ow, ow.reading, 0) }()
		synctest.Wait()
		if len(f.inbox) > 0 {
			t.Fatalf("the sweep removes %v, which has a value at revision %v", (<-f.inbox).(changesInjected).batch.injected.changes[0].Key, k4.Version)
		}
	})
}

// The row's TTL is "never", which the store lacks when the sweep looks. An audit that records it ends during that look.
func TestSweepKeepsARowWhoseTTLIsRecordedMeanwhile(t *testing.T) {
	s, err := logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{Durability: logstore.None})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close() }()
	synctest.Test(t, func(t *testing.T) {
		log := kvtest.NewLog(kvtest.Options{Limits: kvtest.Limits{AllowTTL: true}})
		version := kv.Revision(log.Set("k", "v"))
		row := kv.Update{Key: "k", Op: kv.OpPut, Value: []byte("v"), Version: version, UnixNano: time.Now().UnixNano()}
		if err := s.Apply(t.Context(), &store.Batch{Updates: []kv.Update{row}}, kv.CursorAt(1)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		info := log.Bounds()
		info.Retention.MaxAge = time.Minute // a put to kvtest can't outlive a real one
		var f *Follower
		endAudit := func(string) protocol.RowKind {
			f.published.set(Status{})
			return protocol.RowMirrored
		}
		f = New(Config{Store: s, Watcher: log, Reader: log, Tables: repair.Tables{Kind: endAudit, Mirror: true}, Repair: repair.Options{Chunk: 1}})
		f.ctx = t.Context()
		f.published.set(Status{mirrorDoubted: true})
		go func() { _ = f.removeGone(&openWatch{ctx: t.Context()}, info, true) }()
		synctest.Wait()
		if len(f.inbox) > 0 || f.Status().mirrorDoubted {
			t.Fatalf("the sweep removes %d live rows; it has looked: %v", len(f.inbox), !f.Status().mirrorDoubted)
		}
	})
}
