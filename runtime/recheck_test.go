package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// TestEvolveToHalt: a table that halts on rejected values does not start on one, and the earlier schema still works.
func TestEvolveToHalt(t *testing.T) {
	v := rig.ItemVersions(t)
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		log.Set("item.a", rig.ItemProto("a", 1, "old", 0))
		log.Set("item.b", "\xff\xff")
		l := rig.BeginRun(t, b, dir, log, v["plain"], rig.RunOptions{})
		l.CaughtUp()
		l.End()
		_, err := rig.TryRun(t, b, dir, log, v["halt"], rig.RunOptions{Prepare: refoldRows(1)})
		var halt *runtime.HaltError
		if !errors.As(err, &halt) || !halt.Stored || halt.Rejection.Key != "item.b" || halt.Rejection.Code != runtime.ValueDecode || !strings.Contains(halt.Hint(), "earlier schema") {
			t.Fatalf("%v", err)
		}
		l = rig.BeginRun(t, b, dir, log, v["plain"], rig.RunOptions{})
		log.Set("item.b", rig.ItemProto("b", 1, "new", 0))
		l.CaughtUp()
		l.SameAsFresh(b)
		l.End()
		l = rig.BeginRun(t, b, dir, log, v["halt"], rig.RunOptions{})
		if rows := l.Rows(); rows["a"] != "a old@1" || rows["b"] != "b new@3" {
			t.Errorf("rows %v", rows)
		}
		l.End()
	})
}

var errInjected = errors.New("injected")

// TestEvolveCutAtEveryApply cuts a refold at each of its applies, before and after the store has it, and starts again
// with the new schema, the old one and a third.
func TestEvolveCutAtEveryApply(t *testing.T) {
	v := rig.ItemVersions(t)
	old, next, third := v["index"], v["validindex"], v["both"]
	fill := func(log *kvtest.Log) {
		for i := range 12 {
			id := fmt.Sprint("k", i)
			text := []string{"good", "bad"}[i%2]
			log.Set("item."+id, rig.ItemProto(id, uint32(i%3), text, 0))
			if i%4 >= 2 { // its newest value is rejected by all
				log.Set("item."+id, "\xff")
			}
		}
	}
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		applies := 0
		for cut := 0; cut == 0 || cut <= applies; cut++ {
			for _, committed := range []bool{false, true} {
				releases := []*rig.ItemSchema{next, old, third}
				if !testkit.IsLong() {
					releases = []*rig.ItemSchema{releases[cut%len(releases)]}
				}
				for _, then := range releases {
					log, dir := rig.NewHistoryLog(2), t.TempDir()
					l := rig.BeginRun(t, b, dir, log, old, rig.RunOptions{})
					if err := l.Fold.WaitHydrated(testkit.Context(t)); err != nil { // while the log is empty: what comes later is given in full
						t.Fatal(err)
					}
					fill(log)
					l.CaughtUp()
					l.Rows()
					l.End()
					var under store.Store
					count := 0
					l, err := rig.TryRun(t, b, dir, log, next, rig.RunOptions{Prepare: refoldRows(2), BeforeApply: func(n int, batch *store.Batch, c kv.Cursor) error {
						count = n
						if n != cut {
							return nil
						}
						if committed {
							if err := under.Apply(context.Background(), batch, c); err != nil {
								t.Error(err)
							}
						}
						return errInjected
					}, Under: &under})
					switch {
					case cut == 0 && err == nil:
						if applies == 0 {
							applies = count // of the refold and the index that is built after it
						}
						l.End()
					case !errors.Is(err, errInjected):
						t.Fatalf("cut at %d: %v", cut, err)
					}
					l = rig.BeginRun(t, b, dir, log, then, rig.RunOptions{Prepare: refoldRows(3)})
					for id, row := range l.Rows() {
						if strings.Contains(row, "stale") && then == next && strings.Contains(row, "bad") {
							t.Errorf("cut at %d: row %s is %s", cut, id, row)
						}
					}
					l.CaughtUp()
					l.SameAsFresh(b)
					if l.Record() != then.Table.Record() {
						t.Errorf("cut at %d: record\n%s", cut, l.Record())
					}
					l.End()
				}
			}
		}
		if applies < 5 {
			t.Errorf("a refold of 12 rows, 2 at a time, has %d applies", applies)
		}
	})
}

// An artifact whose table has dropped rows is refused by a fold that keeps them.
func TestEvolveArtifactAgedOut(t *testing.T) {
	v := rig.ItemVersions(t)
	for _, c := range []struct {
		exporter, node   string
		evicted, refused bool
	}{
		{"plain", "mirror", true, false}, {"mirror", "mirror", true, false}, {"mirror", "plain", true, true}, {"mirror", "plain", false, false},
		{"", "mirror", true, false}, {"", "plain", true, false},
	} {
		s := rig.OpenStore(t, rig.Backends[0], t.TempDir())
		batch := store.Batch{}
		if c.exporter != "" {
			batch.Ops = []store.Op{{Key: store.MetaKey(store.MetaSchema + "item.v1.Item"), Value: []byte(v[c.exporter].Table.Record())}}
		}
		at := kv.CursorAt(5)
		at.SeenEvicting = c.evicted
		if err := s.Apply(testkit.Context(t), &batch, at); err != nil {
			t.Fatal(err)
		}
		snap, err := s.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		b := runtime.NewBuilder(rig.NewLog(), s, runtime.Options{})
		if _, err := v[c.node].Register(b); err != nil {
			t.Fatal(err)
		}
		if fit, err := b.Fits(snap); err != nil || (fit.Refused != nil) != c.refused || fit.Owes != 0 {
			t.Errorf("%q to %q, evicted %v: %+v, %v", c.exporter, c.node, c.evicted, fit, err)
		}
		if err := errors.Join(snap.Close(), s.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

// evolved is what a store must serve of one key, worked out with nothing but the versions' pure judgements.
type evolved struct {
	newest   kv.Update
	accepted *kv.Update // the last accepted one; newest itself, unless that is refused
	unsure   bool       // a start that was cut short may have replaced accepted
}

type evolvedModel map[string]*evolved

// apply folds updates under a version; nil is a run without the table.
func (m evolvedModel) apply(s *rig.ItemSchema, updates []kv.Update) {
	for _, u := range updates {
		if u.Op != kv.OpPut {
			delete(m, u.Key)
			continue
		}
		k := m[u.Key]
		if k == nil {
			k = &evolved{}
			m[u.Key] = k
		}
		k.newest = u
		if s == nil || accepts(s, u) {
			k.accepted, k.unsure = &u, false
		}
	}
}

// open judges everything again by a version. cut is set if the start failed partway.
func (m evolvedModel) open(s *rig.ItemSchema, cut bool) {
	for _, k := range m {
		switch {
		case accepts(s, k.newest) && cut:
			k.unsure = true
		case accepts(s, k.newest):
			newest := k.newest
			k.accepted, k.unsure = &newest, false
		}
	}
}

func accepts(s *rig.ItemSchema, u kv.Update) bool {
	_, rej := s.Parse(u)
	return rej == nil && (!s.Table.Validate || !strings.Contains(string(u.Value), "bad"))
}

// check compares what a run serves with the model.
func (m evolvedModel) check(l *rig.FoldRun) {
	l.T.Helper()
	rows := l.Rows()
	for key, k := range m {
		id := strings.TrimPrefix(key, "item.")
		row, ok := rows[id]
		delete(rows, id)
		fresh := accepts(l.Schema, k.newest)
		switch {
		case k.unsure && !fresh:
		case k.accepted == nil || !accepts(l.Schema, *k.accepted):
			if ok {
				l.T.Errorf("%v: key %s has row %s, want none", l.Schema, key, row)
			}
		case !ok:
			l.T.Errorf("%v: key %s has no row, want revision %v", l.Schema, key, k.accepted.Version)
		case !strings.Contains(row, fmt.Sprintf("@%d", k.accepted.Version.Seq())) || strings.Contains(row, "stale") == fresh:
			l.T.Errorf("%v: key %s has row %s, want revision %v, stale %v", l.Schema, key, row, k.accepted.Version, !fresh)
		}
	}
	for id, row := range rows {
		l.T.Errorf("%v: row %s is %s, want none", l.Schema, id, row)
	}
}

// TestEvolveRandomHistories takes one store through random versions of its table, with writes, runs without the table
// and starts that are cut short in between. After each start the judgements are those of a fold that begins then, and
// the rows those of a model.
func TestEvolveRandomHistories(t *testing.T) {
	v := rig.ItemVersions(t)
	var pool []*rig.ItemSchema
	for _, name := range []string{"plain", "json", "both", "fill", "small", "valid", "index", "other", "validindex", "unique"} {
		pool = append(pool, v[name])
	}
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		seeds := uint64(30)
		if b.Name == "pebble" {
			seeds = 8
		}
		for seed := range testkit.Seeds(t, seeds) {
			r := rand.New(rand.NewPCG(seed, 7))
			log, dir := rig.NewHistoryLog(1+r.IntN(3)), t.TempDir()
			log.Set("anchor", "")
			m := evolvedModel{}
			seen := 1
			var trace []string
			for range 8 {
				s := pool[r.IntN(len(pool))]
				if r.IntN(6) == 0 {
					s = nil
				}
				trace = append(trace, fmt.Sprint(s))
				if s != nil && r.IntN(3) == 0 { // a start that is cut short first, perhaps of another version
					other := pool[r.IntN(len(pool))]
					at := 1 + r.IntN(5)
					trace = append(trace, fmt.Sprintf("%v cut at %d", other, at))
					l, err := rig.TryRun(t, b, dir, log, other, rig.RunOptions{Prepare: refoldRows(1 + r.IntN(4)), BeforeApply: func(n int, _ *store.Batch, _ kv.Cursor) error {
						if n == at {
							return errInjected
						}
						return nil
					}})
					m.open(other, err != nil)
					if err == nil {
						l.End()
					}
				}
				l := rig.BeginRun(t, b, dir, log, s, rig.RunOptions{Prepare: refoldRows(1 + r.IntN(6))})
				if s != nil {
					m.open(s, false)
					m.check(l)
				}
				for range 1 + r.IntN(12) {
					writeItem(t, log, r)
					l.CaughtUp() // each message by itself, also those that the log keeps no history of
					all := log.Retained()
					last := all[len(all)-1]
					if last.Version.Seq() > uint64(seen) {
						m.apply(s, []kv.Update{last})
						seen = int(last.Version.Seq())
					}
				}
				if s != nil {
					m.check(l)
					l.SameAsFresh(b)
				}
				l.End()
				if t.Failed() {
					t.Fatalf("seed %d, after %v", seed, trace)
				}
			}
		}
	})
}

// refoldRows makes a refold read n rows in one batch.
func refoldRows(n int) func(*runtime.Builder) {
	return func(b *runtime.Builder) { b.SetRefoldRows(n) }
}

func writeItem(t *testing.T, log *kvtest.Log, r *rand.Rand) {
	id := fmt.Sprint("k", r.IntN(8))
	key, n := "item."+id, uint32(r.IntN(3))
	text := []string{"good", "bad", "a text that is long"}[r.IntN(3)]
	switch r.IntN(6) {
	case 0:
		log.Remove(key)
	case 1:
		log.Set(key, "\xff")
	case 2:
		if _, err := log.Put(testkit.Context(t), key, []byte(rig.ItemJSON(id, n, text)), kv.PutOptions{ContentType: rig.TypeJSON}); err != nil {
			t.Error(err)
		}
	case 3:
		log.Set(key, rig.ItemProto("x", n, text, 0))
	default:
		log.Set(key, rig.ItemProto(id, n, text, 0))
	}
}
