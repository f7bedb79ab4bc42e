package repair

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/protocol"
)

// TestAuditRowOfUnknownVersion: the row is removed if its key's last message is not a value, unless a later write has come by
// then.
func TestAuditRowOfUnknownVersion(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile, beforeDelete func(l *kvtest.Log)
		kept                    string
	}{
		"Gone":         {nil, nil, ""},
		"Tombstone":    {func(l *kvtest.Log) { l.Remove("unknown") }, nil, ""},
		"Written":      {func(l *kvtest.Log) { l.Set("unknown", "v") }, nil, "unknown="},
		"WrittenLater": {nil, func(l *kvtest.Log) { l.Set("unknown", "v") }, "32=v"},
	} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, "logstore", kvtest.Options{})
			want := gap(t, g, 30, 1)
			apply(t, g.store, g.store.Cursor(), kv.Update{Key: "unknown", Op: kv.OpPut}, kv.Update{Key: "key.007", Op: kv.OpPut})
			q := g.auditRequest(t)
			wait := q.WaitApplied
			q.WaitApplied = func(ctx context.Context, rev uint64) error {
				if c.meanwhile != nil {
					c.meanwhile(g.sim)
				}
				return wait(ctx, rev)
			}
			g.folder.before = func(int, []Change) error {
				if c.beforeDelete != nil {
					c.beforeDelete(g.sim)
					follow(t, g.store, g.sim, head(t, g.sim))
				}
				return nil
			}
			if _, err := g.audit(t, q); err != nil {
				t.Fatal(err)
			}
			delete(want, "key.000")
			want["key.007"] = "unknown="
			if c.kept != "" {
				want["unknown"] = c.kept
			}
			wantRows(t, contents(t, g.store), want)
		})
	}
}

// TestAuditRowOfUnknownVersionBehindASecondListing: a row that two listings lack is still read before it is removed.
func TestAuditRowOfUnknownVersionBehindASecondListing(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{})
	want := gap(t, g, 30, 12)
	apply(t, g.store, g.store.Cursor(), kv.Update{Key: "unknown", Op: kv.OpPut})
	written := false
	g.log.info = func(_ int, i kv.LogInfo) (kv.LogInfo, error) {
		if g.log.lists == 2 && !written {
			written = true
			g.sim.Set("unknown", "v")
		}
		return i, nil
	}
	if _, err := g.audit(t, g.auditRequest(t)); err != nil || !written {
		t.Fatalf("written behind a second listing: %v; %v", written, err)
	}
	for i := range 12 {
		delete(want, fmt.Sprintf("key.%03d", i))
	}
	want["unknown"] = "unknown="
	wantRows(t, contents(t, g.store), want)
}

func TestAuditRefusesAListingWithoutRevisions(t *testing.T) {
	g := newRig(t, "logstore", kvtest.Options{})
	before := gap(t, g, 30, 1)
	g.log.list = func(_ int, k iter.Seq2[kv.KeyVersion, error]) iter.Seq2[kv.KeyVersion, error] {
		return func(yield func(kv.KeyVersion, error) bool) {
			for k, err := range k {
				k.Version = kv.Version{}
				yield(k, err)
			}
		}
	}
	if _, err := g.audit(t, g.auditRequest(t)); err == nil || !strings.Contains(err.Error(), "key.001") {
		t.Errorf("got %v", err)
	}
	wantRows(t, contents(t, g.store), before)
}

// TestAuditRandom: a fold that resumed over vanished markers, beside a writer, ends at the truth.
func TestAuditRandom(t *testing.T) {
	for seed := range testkit.Seeds(t, 80) {
		r := rand.New(rand.NewPCG(seed, 5))
		g := newRig(t, "logstore", kvtest.Options{History: 1 + r.IntN(2)})
		g.o.RunBytes = []int{1, 512, 0}[r.IntN(3)]
		g.o.Chunk = 1 + r.IntN(5)
		g.scope = []kv.Scope{kv.AllKeys(), prefixes(t, "a", "b-")}[r.IntN(2)]
		busy(r, g.sim, 60)
		fill(t, g.store, g.sim, kv.AllKeys(), uint64(r.IntN(int(head(t, g.sim))+1)))
		outside := contents(t, g.store)
		maps.DeleteFunc(outside, func(k, _ string) bool { return g.scope.Contains(k) })
		busy(r, g.sim, 40)
		g.sim.PurgeMarkers()
		resumed := head(t, g.sim)
		g.follow(t, resumed)
		// From here on every marker is delivered.
		write := func() {
			for range r.IntN(4) {
				k := someKey(r)
				if r.IntN(2) == 0 {
					g.sim.Set(k, "later")
				} else {
					g.sim.Remove(k)
				}
			}
		}
		q := g.auditRequest(t)
		q.WaitApplied = func(_ context.Context, rev uint64) error { write(); g.follow(t, rev); return nil }
		g.sim.Inject(kvtest.Fault{At: kvtest.PointList, Times: 2, Do: func(*kvtest.Log) { write() }})
		g.sim.Inject(kvtest.Fault{At: kvtest.PointRead, Times: 100, Do: func(*kvtest.Log) { write() }})
		g.folder.before = func(int, []Change) error { write(); g.follow(t, head(t, g.sim)); return nil }
		if _, err := g.audit(t, q); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		g.follow(t, head(t, g.sim))
		want := truth(g.sim, g.scope, head(t, g.sim))
		maps.Copy(want, outside)
		wantRows(t, contents(t, g.store), want)
	}
}

// follow applies what is in scope and left in the log.
func (g *rig) follow(t *testing.T, to uint64) {
	var updates []kv.Update
	for _, u := range g.sim.Retained() {
		if rev := u.Version.Seq(); g.scope.Contains(u.Key) && rev > g.store.Cursor().Revision() && rev <= to {
			updates = append(updates, u)
		}
	}
	apply(t, g.store, kv.CursorAt(max(to, g.store.Cursor().Revision())), updates...)
}

// TestAuditOfARowOfAnotherLog: an adoption kept a row whose key was listed then but deleted before the re-list. Its revision is
// from the old log and beyond the new log's end, so it proves nothing.
func TestAuditOfARowOfAnotherLog(t *testing.T) {
	eachStore(t, func(t *testing.T, backend string) {
		g := newRig(t, backend, kvtest.Options{})
		want := gap(t, g, 30, 0)
		g.sim.Set("listed", "new")
		for _, key := range []string{"gone", "listed"} {
			apply(t, g.store, g.store.Cursor(), kv.Update{Key: key, Value: []byte("old"), Version: kv.Revision(900), Op: kv.OpPut})
		}
		at := head(t, g.sim)
		out, err := g.audit(t, g.auditRequest(t))
		auditRequest(t, out, err, protocol.AuditList, at)
		want["listed"] = fmt.Sprintf("%d=new", at)
		wantRows(t, contents(t, g.store), want)
	})
}
