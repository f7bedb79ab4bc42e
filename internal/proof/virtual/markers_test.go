package virtual

import (
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// The sleeps in this file are in synctest bubbles.

// markedBucket is a bucket of two rows that gets the markers of Sync, and a fold of it.
type markedBucket struct {
	writer, reader *client
	js             jetstream.JetStream
	fold           *runtime.Fold
	store          store.Store
	audits         atomic.Int64
}

func onMarkedBucket(t *testing.T, test func(t *testing.T, b *markedBucket)) {
	dir := t.TempDir()
	bubble(t, func(t *testing.T) {
		h := &host{dir: filepath.Join(dir, "server")}
		h.start(t)
		defer h.stop()
		b := &markedBucket{writer: dial(t, h, 1, natskv.BucketConfig{}), reader: dial(t, h, 2, natskv.BucketConfig{})}
		defer b.writer.close(t)
		defer b.reader.close(t)
		var err error
		b.js, err = b.writer.conn.JetStream()
		testkit.Must(t, err)
		for _, key := range []string{"a", "b"} {
			_, err := b.writer.bucket.Put(testkit.Within(t, bound), key, []byte("1"), kv.PutOptions{})
			testkit.Must(t, err)
		}
		b.store, err = logstore.Open(filepath.Join(dir, "fold.log"), logstore.Options{Durability: logstore.None})
		testkit.Must(t, err)
		o := runtime.Options{Logger: slog.New(slog.DiscardHandler)}
		o.Events.AuditDone = func(*runtime.RepairReport) { b.audits.Add(1) }
		b.fold, err = runtime.NewBuilder(b.reader.bucket, b.store, o).Start(testkit.Within(t, bound))
		testkit.Must(t, err)
		defer func() { testkit.Must(t, b.fold.Close()) }()
		// The fold polls the bucket every 10 s, and the tests write between two polls. The server counts all messages and those of
		// the reserved keys one after the other, so a first marker between the two counts would cost a routine audit.
		time.Sleep(time.Minute + 5*time.Second)
		test(t, b)
	})
}

// storm writes markers without waiting, so that most are overwritten before their delivery.
func (b *markedBucket) storm(t *testing.T) {
	for range 300 {
		_, err := b.js.PublishMsgAsync(&nats.Msg{Subject: "$KV.test." + kv.CheckKey(0), Header: nats.Header{"KV-Operation": {"DEL"}}})
		testkit.Must(t, err)
	}
	testkit.Receive(t, "the writes are acknowledged", b.js.PublishAsyncComplete())
}

func TestMarkersCauseNoAudit(t *testing.T) {
	onMarkedBucket(t, func(t *testing.T, b *markedBucket) {
		for range 8 {
			b.storm(t)
			testkit.Must(t, b.fold.Sync(testkit.Within(t, bound)))
			if owed := b.fold.Status().Owed; owed != "" {
				t.Fatalf("the audit %q is pending", owed)
			}
			time.Sleep(3 * time.Minute)
		}
		if n := b.audits.Load(); n != 0 {
			t.Errorf("%d audits", n)
		}
	})
}

// The new row keeps the bucket's counts as they were, so only the routine audit can find the purge.
func TestMarkersHideNoPurge(t *testing.T) {
	onMarkedBucket(t, func(t *testing.T, b *markedBucket) {
		b.storm(t)
		b.purge(t, "b")
		_, err := b.writer.bucket.Put(testkit.Within(t, bound), "c", []byte("1"), kv.PutOptions{})
		testkit.Must(t, err)
		b.storm(t)
		b.wantGone(t, "b")
	})
}

func TestMarkersDuringAnAbsenceLeaveNoLastingDoubt(t *testing.T) {
	onMarkedBucket(t, func(t *testing.T, b *markedBucket) {
		b.storm(t)
		time.Sleep(time.Minute)
		for _, away := range []time.Duration{time.Second, time.Minute} {
			b.reader.line.cut()
			b.storm(t)
			time.Sleep(away)
			b.reader.line.restore()
			time.Sleep(20 * time.Second)
			testkit.Must(t, b.fold.Sync(testkit.Within(t, bound)))
			if owed := b.fold.Status().Owed; owed != "" {
				t.Errorf("away for %v: the audit %q is pending", away, owed)
			}
		}
	})
}

// The row comes and goes between two polls, so the bucket's counts never show it.
func TestMarkersHideNoPurgeOfANewRow(t *testing.T) {
	onMarkedBucket(t, func(t *testing.T, b *markedBucket) {
		rev, err := b.writer.bucket.Put(testkit.Within(t, bound), "c", []byte("1"), kv.PutOptions{})
		testkit.Must(t, err)
		testkit.Must(t, b.fold.WaitApplied(testkit.Within(t, bound), rev))
		b.purge(t, "c")
		b.storm(t)
		b.wantGone(t, "c")
	})
}

func (b *markedBucket) purge(t *testing.T, key string) {
	stream, err := b.js.Stream(testkit.Within(t, bound), "KV_test")
	testkit.Must(t, err)
	testkit.Must(t, stream.Purge(testkit.Within(t, bound), jetstream.WithPurgeSubject("$KV.test."+key)))
}

// wantGone waits for the routine audit, and checks that it has removed a row.
func (b *markedBucket) wantGone(t *testing.T, key string) {
	t.Helper()
	time.Sleep(11 * time.Minute)
	if _, found, err := store.RowHeader(b.store, key); found || err != nil {
		t.Errorf("the purged row is still there after %d audits: %v", b.audits.Load(), err)
	}
}
