package follower

import (
	"fmt"
	"maps"
	"path/filepath"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// countingStore counts the scans of the rows.
type countingStore struct {
	store.Store
	scans int
}

func (s *countingStore) Iter(o store.IterOptions) (store.Iterator, error) {
	if o.Lower[0] == byte(store.SpaceData) {
		s.scans++
	}
	return s.Store.Iter(o)
}

// With several times as many rows as the windows hold, Gone returns exactly those that a look at each row finds.
func TestGoneAgreesWithAPlainScan(t *testing.T) {
	const keys, rounds, maxAge = 12 * maxExpiryRows, 60, int64(45 * time.Second)
	inner, err := logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{Durability: logstore.None})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = inner.Close() }()
	s, r, rows := &countingStore{Store: inner}, testkit.Rand(t, 1, 1), map[string]kv.Update{}
	x := newExpiryIndex(s, kv.AllKeys(), func(key string) bool { return key != "k0" })
	log := protocol.RowSeen{TTLs: true, First: 1, Now: 1}
	commit := func(updates []kv.Update) {
		b := store.Batch{Updates: updates}
		for _, u := range updates {
			b.Ops, rows[u.Key] = append(b.Ops, store.TTLOp(&u)), u
			if u.Op != kv.OpPut {
				delete(rows, u.Key)
			}
		}
		if err := s.Apply(t.Context(), &b, kv.CursorAt(log.Last)); err != nil {
			t.Fatal(err)
		}
		x.Add(updates)
	}
	removed := 0
	for round := range rounds {
		puts := make([]kv.Update, map[bool]int{true: keys, false: 500}[round == 0])
		for i := range puts {
			log.Last, log.Now = log.Last+1, log.Now+1
			ttl := time.Duration(r.IntN(62)-1) * time.Second
			puts[i] = kv.Update{Key: fmt.Sprint("k", r.IntN(keys)), Op: kv.OpPut, Version: kv.Revision(log.Last), UnixNano: log.Now, TTL: ttl}
		}
		commit(puts)
		log.Applied, log.First, log.Now = log.Last, log.First+r.Uint64N(1000), log.Now+int64(time.Second)
		want, got := map[string]uint64{}, map[string]uint64{}
		for key, u := range rows {
			row := log
			row.Revision, row.Deadline = u.Version.Seq(), protocol.RowDeadline(u.UnixNano, int64(u.TTL), maxAge)
			if protocol.RowIsGone(row) && key != "k0" {
				want[key] = row.Revision
			}
		}
		for {
			gone, err := x.Gone(t.Context(), log, maxAge, 300)
			if err != nil {
				t.Fatal(err)
			}
			if len(gone) == 0 {
				break
			}
			var deletes []kv.Update
			for _, row := range gone {
				got[row.Key], deletes = row.Revision, append(deletes, kv.Update{Key: row.Key, Op: kv.OpDelete})
			}
			commit(deletes)
		}
		removed += len(got)
		if !maps.Equal(got, want) {
			t.Fatalf("round %d: %d rows are gone, want %d", round, len(got), len(want))
		}
	}
	if removed < 6*maxExpiryRows || s.scans < 2 || s.scans > rounds/4 {
		t.Errorf("%d rows removed with %d scans in %d rounds", removed, s.scans, rounds)
	}
}

func TestAStartReadsNoRowBeforeTheNextDeadline(t *testing.T) {
	const second = int64(time.Second)
	inner := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{}))
	defer func() { _ = inner.Close() }()
	row := kv.Update{Key: "a", Op: kv.OpPut, Version: kv.Revision(1), UnixNano: second, TTL: time.Minute}
	batch := store.Batch{Updates: []kv.Update{row}, Ops: []store.Op{store.TTLOp(&row)}}
	testkit.Must(t, inner.Apply(t.Context(), &batch, kv.CursorAt(1)))

	s := &countingStore{Store: inner}
	x := newExpiryIndex(s, kv.AllKeys(), func(string) bool { return false })
	x.ends, x.onlyEnding = func(string) bool { return true }, true
	x.StartAt(row.Deadline())
	for _, step := range []struct {
		now         int64
		rows, scans int
	}{{60 * second, 0, 0}, {62 * second, 1, 1}} {
		rows, err := x.Gone(t.Context(), protocol.RowSeen{TTLs: true, First: 1, Now: step.now}, 0, 10)
		if len(rows) != step.rows || s.scans != step.scans || x.Floor() != row.Deadline() || err != nil {
			t.Errorf("at %d: got %d rows, %d scans, the floor %d and %v; want %d, %d and %d",
				step.now, len(rows), s.scans, x.Floor(), err, step.rows, step.scans, row.Deadline())
		}
	}
}
