package repair

import (
	"context"
	"maps"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// silentPeers makes a source a peerSource.
type silentPeers struct{ Source }

func (silentPeers) HasPeer(context.Context) bool { return false }

// recordingFolder notes the last change of each key, and applies none.
type recordingFolder map[string]string

func (f recordingFolder) Fold(_ context.Context, changes []Change) error {
	for _, c := range changes {
		switch {
		case c.Note == NoteUnconfirmed:
			f[c.Key] = "unconfirmed"
		case c.Op == kv.OpDelete:
			f[c.Key] = "deleted"
		case c.Op == kv.OpPut:
			f[c.Key] = "put"
		}
	}
	return nil
}

func TestADeleteMarkerWinsOverAnArtifact(t *testing.T) {
	f := newFleet(t, "logstore", kvtest.Limits{})
	put := func(key string) kv.Update {
		return kv.Update{Key: key, Op: kv.OpPut, Version: kv.Revision(f.write(key))}
	}
	// The keys say who has the row. The log has no trace of "evicted", and a delete marker for each of the others.
	own, both, exported := put("own"), put("both"), put("exported")
	evicted := kv.Update{Key: "evicted", Op: kv.OpPut, Version: own.Version}
	last := f.write("-own", "-both", "-exported")
	apply(t, f.store, kv.CursorAt(2), evicted, own, both)
	doubtful := store.Batch{Updates: []kv.Update{both, exported}}
	for _, u := range doubtful.Updates {
		doubtful.Ops = append(doubtful.Ops, store.Op{Key: store.AppendKey(nil, store.SpaceUnconfirmed, u.Key), Value: []byte{}})
	}
	if err := f.exporter.Apply(testkit.Context(t), &doubtful, kv.CursorAt(last)); err != nil {
		t.Fatal(err)
	}
	setMeta(t, f.exporter, store.MetaPendingAudit, kv.PendingAudit{Why: kv.AuditListing, At: last}.AppendBytes(nil))
	f.export(t, "a")

	info, err := f.sim.Info(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	got := recordingFolder{}
	f.o.Mode, f.o.Source, f.o.Scratch = Continue, silentPeers{f.source}, t.TempDir()
	p := &Repairer{log: f.sim, fold: f.store, to: got, scope: f.scope, o: f.o}
	_, err = p.restore(testkit.Context(t), Request{Cursor: f.store.Cursor()}, info, new(Report))
	if want := (recordingFolder{"own": "deleted", "both": "deleted", "evicted": "unconfirmed"}); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v and %v, want %v", got, err, want)
	}
}
