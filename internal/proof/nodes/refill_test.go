package nodes

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func onBucket(b kv.Bucket) fold.Option {
	return func(c *fold.Config) {
		c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return b, nil }
	}
}

func TestANodeInMemoryKeepsItsRowsUntilANewBucketHasThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, ctx := kvtest.NewLog(kvtest.Options{Bucket: "tunnels"}), t.Context()
		open := func(opts ...fold.Option) *fold.DB[ownedv1fold.TunnelsTables] {
			return foldtest.Open(t, ownedv1fold.Tunnels, append(opts, fold.InMemory(), onBucket(log))...)
		}
		log.Set("note.a1", "{}")
		db, withoutRows := open(fold.Scope("note.a", "stray")), open(fold.Scope("note.z"))
		expect := func(after string, want bool) {
			t.Helper()
			time.Sleep(time.Minute)
			_, got, err := db.Tables.Note.Get(ctx, ownedv1fold.NoteKey{ID: "a1"})
			if got != want || err != nil {
				t.Fatalf("after %s, the node has its old row: %v (%v), want %v", after, got, err, want)
			}
		}
		log.Set("note.a1", "not JSON")
		expect("a rejected value in the old bucket", true)
		log.Recreate()
		log.Set("stray", "{}")
		expect("a key of no table", true)
		log.Set("note.b1", "{}")
		expect("a row of another scope", true)
		log.Remove("note.a2")
		expect("a delete", true)
		log.Set("note.a3", "not JSON")
		expect("a rejected value", true)
		writer := open()
		session := testkit.Value(writer.OpenSession(ctx, time.Minute, nil))
		testkit.Value(writer.With(session).Note.Put(ctx, &ownedv1.Note{Id: "a4"}))
		expect("a session's row", true)
		awaitsRow := db.Ready() != nil
		if err := withoutRows.Ready(); err != nil || !awaitsRow {
			t.Errorf("the node with rows waits: %v, and the other has %v; want true and no error", awaitsRow, err)
		}
		log.Set("note.a5", "{}")
		expect("another lasting row", true)
		log.Set("note.a1", "not JSON")
		expect("a rejected value for its row", true)
		if _, follows, err := db.Tables.Note.Get(ctx, ownedv1fold.NoteKey{ID: "a5"}); !follows || err != nil {
			t.Errorf("the node follows a bucket that has its key: %v (%v), want true", follows, err)
		}
	})
}

// notesInMemory is a node in memory that has loaded the notes 0 to 9.
type notesInMemory struct {
	t   *testing.T
	log *kvtest.Log
	db  *fold.DB[ownedv1fold.TunnelsTables]
}

func withNotesInMemory(t *testing.T, test func(n notesInMemory)) {
	synctest.Test(t, func(t *testing.T) {
		n := notesInMemory{t: t, log: kvtest.NewLog(kvtest.Options{Bucket: "tunnels"})}
		n.write(0, 10)
		n.db = foldtest.Open(t, ownedv1fold.Tunnels, fold.InMemory(), onBucket(n.log))
		time.Sleep(time.Second)
		test(n)
	})
}

func (n notesInMemory) write(from, to int) {
	for i := from; i < to; i++ {
		n.log.Set(fmt.Sprint("note.", i), "{}")
	}
}

func (n notesInMemory) expect(after string, rows int, follows bool) {
	n.t.Helper()
	got := 0
	for i := range 10 {
		if testkit.Value(n.db.Tables.Note.Has(n.t.Context(), ownedv1fold.NoteKey{ID: fmt.Sprint(i)})) {
			got++
		}
	}
	if err := n.db.Ready(); got != rows || (err == nil) != follows {
		n.t.Fatalf("after %s, the node has %d notes and reports %v; want %d, and that it follows: %v",
			after, got, err, rows, follows)
	}
}

func TestANodeInMemoryAwaitsTheEndOfARefill(t *testing.T) {
	withNotesInMemory(t, func(n notesInMemory) {
		n.log.Recreate()
		n.write(0, 1)
		time.Sleep(time.Hour)
		n.expect("one write", 10, false)
		n.write(100, 200)
		n.write(1, 6)
		time.Sleep(time.Hour)
		n.expect("many other rows", 10, false)
		if hint, want := n.db.Status().Hint, "lacks at least 4 of this node's 10 rows"; !strings.Contains(hint, want) {
			n.t.Errorf("the hint is %q, want %q", hint, want)
		}

		for i := 6; i < 9; i++ {
			n.write(i, i+1)
			time.Sleep(4 * time.Second)
			n.expect("a part of a slow refill", 10, false)
		}
		for i := range 30 {
			n.write(200+i, 201+i)
			time.Sleep(time.Second)
		}
		n.expect("a refill of a busy bucket", 9, true)

		n.log.Recreate()
		n.write(0, 1)
		time.Sleep(time.Hour)
		n.expect("a second loss", 9, false)
	})
}

func TestANodeInMemoryTakesAWholeRefillWithoutAPause(t *testing.T) {
	withNotesInMemory(t, func(n notesInMemory) {
		n.log.Recreate()
		time.Sleep(time.Minute)
		n.write(0, 5)
		for i := 5; i < 10; i++ {
			n.log.Remove(fmt.Sprint("note.", i))
		}
		time.Sleep(7 * time.Second)
		n.expect("a write or a delete of each row", 5, true)
	})
}

func TestANodeInMemoryWaitsOnlyIfItHasALastingRowToLose(t *testing.T) {
	const lasting, rejected = "{}", "not JSON"
	for name, c := range map[string]struct {
		writes [][2]string // keys and values, after a session has written note.b1
		waits  bool
	}{
		"a rejected value":                      {writes: [][2]string{{"note.b2", rejected}}},
		"a rejected value over a session's row": {writes: [][2]string{{"note.b1", rejected}}},
		"a rejected value over a lasting row": {
			writes: [][2]string{{"note.b2", lasting}, {"note.b2", rejected}},
			waits:  true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log, ctx := kvtest.NewLog(kvtest.Options{Bucket: "tunnels"}), t.Context()
				open := func() *fold.DB[ownedv1fold.TunnelsTables] {
					return foldtest.Open(t, ownedv1fold.Tunnels, fold.InMemory(), onBucket(log))
				}
				register := func(id string) {
					writer := open()
					session := testkit.Value(writer.OpenSession(ctx, 10*time.Minute, nil))
					testkit.Value(writer.With(session).Note.Put(ctx, &ownedv1.Note{Id: id}))
				}

				db := open()
				register("b1")
				for _, write := range c.writes {
					time.Sleep(time.Second)
					log.Set(write[0], write[1])
				}
				time.Sleep(time.Second)

				log.Recreate()
				register("a3")
				time.Sleep(time.Minute)

				_, follows, err := db.Tables.Note.Get(ctx, ownedv1fold.NoteKey{ID: "a3"})
				if follows == c.waits || err != nil {
					t.Errorf("the node has a row of the new bucket: %v (%v), want %v", follows, err, !c.waits)
				}
			})
		})
	}
}

// crowdedLog is a bucket with a thousand nodes. It counts the calls of LastVersions.
type crowdedLog struct {
	*kvtest.Log
	scans atomic.Int64
}

func (l *crowdedLog) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := l.Log.Info(ctx)
	info.Consumers = 1000
	return info, err
}

func (l *crowdedLog) LastVersions(ctx context.Context, scope kv.Scope) iter.Seq2[kv.KeyVersion, error] {
	l.scans.Add(1)
	return l.Log.LastVersions(ctx, scope)
}

func TestALargeFleetRarelyListsTheBucketThatItWaitsFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &crowdedLog{Log: kvtest.NewLog(kvtest.Options{Bucket: "test"})}
		db := foldtest.Open(t, naturalv1fold.Test, fold.InMemory(), onBucket(log))
		testkit.Value(db.Tables.Site.Put(t.Context(), nodetest.Site(0)))
		time.Sleep(10 * time.Minute)
		log.scans.Store(0)
		log.Recreate()
		log.Set("stray", "")
		time.Sleep(10 * time.Minute)
		if n := log.scans.Swap(0); n != 1 {
			t.Errorf("the node has listed an idle bucket %d times, want once", n)
		}
		for i := range 600 {
			log.Set("stray", fmt.Sprint(i))
			time.Sleep(time.Second)
		}
		const most = 600/16 + 1 // the pause is 20 s, less a fifth for its jitter
		if n := log.scans.Load(); n == 0 || n > most {
			t.Errorf("the node has listed a busy bucket %d times in 10 minutes, want 1 to %d", n, most)
		}
	})
}

// busyMirror is a mirror beside a busy origin. It shows no lag only in one tenth of each second.
type busyMirror struct{ *kvtest.Log }

func (m busyMirror) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := m.Log.Info(ctx)
	info.Mirror = true
	info.Connected = true
	if time.Now().Nanosecond() >= int(time.Second/10) {
		info.Lag = 20
	}
	return info, err
}

func TestANodeInMemorySoonTakesABusyMirror(t *testing.T) {
	for range 5 {
		synctest.Test(t, func(t *testing.T) {
			log := kvtest.NewLog(kvtest.Options{Bucket: "tunnels"})
			log.Set("note.old", "{}")
			db := foldtest.Open(t, ownedv1fold.Tunnels, fold.InMemory(), onBucket(busyMirror{log}))

			log.Recreate()
			time.Sleep(10 * time.Second)
			log.Set("note.old", "{}")
			log.Set("note.new", "{}")
			time.Sleep(20 * time.Second)

			if _, got, err := db.Tables.Note.Get(t.Context(), ownedv1fold.NoteKey{ID: "new"}); !got || err != nil {
				t.Errorf("the node has the new mirror's row: %v (%v), want true", got, err)
			}
		})
	}
}
