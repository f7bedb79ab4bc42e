package repair

import (
	"maps"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// lackingThreeRows returns a fold without rows, and an artifact that has those of the revisions 1, 3 and 5. The log has
// only revision 7. The fold's record "complete" says 2.
func lackingThreeRows(t *testing.T, cursor uint64, own, exporters kv.PendingAudit) *fleet {
	f := newFleet(t, "logstore", kvtest.Limits{MaxMessages: 1})
	f.o.Mode = Continue
	f.o.Source = silentPeers{f.source}

	var rows []kv.Update
	for _, key := range []string{"first", "third", "fifth"} {
		rows = append(rows, kv.Update{Key: key, Op: kv.OpPut, Version: kv.Revision(f.write(key))})
		f.write("-other")
	}
	apply(t, f.exporter, kv.Cursor{Version: kv.Revision(f.write("-other")), SeenEvicting: true}, rows...)
	setMeta(t, f.exporter, store.MetaPendingAudit, exporters.AppendBytes(nil))
	f.export(t, "a")

	apply(t, f.store, kv.Cursor{Version: kv.Revision(cursor), SeenEvicting: true})
	setMeta(t, f.store, store.MetaPendingAudit, own.AppendBytes(nil))
	setMeta(t, f.store, "complete", []byte("2"))
	return f
}

func TestRestoreBringsBackNoDeletedRow(t *testing.T) {
	missedTo := func(at uint64) kv.PendingAudit { return kv.PendingAudit{Why: kv.AuditListing, At: at} }

	for name, c := range map[string]struct {
		cursor         uint64
		own, exporters kv.PendingAudit
		want           recordingFolder
	}{
		"the fold has missed nothing": {cursor: 4, exporters: missedTo(6), want: recordingFolder{"fifth": "put"}},
		"the fold has missed a row": {
			cursor: 6, own: missedTo(4), exporters: missedTo(6), want: recordingFolder{"third": "put"},
		},
		"the exporter has missed a marker": {
			cursor: 6, exporters: kv.PendingAudit{Why: kv.AuditMarkers, At: 7}, want: recordingFolder{},
		},
		"the exporter has missed nothing": {
			cursor: 4, want: recordingFolder{"first": "put", "third": "put", "fifth": "put"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := lackingThreeRows(t, c.cursor, c.own, c.exporters)
			ctx := testkit.Context(t)
			got := recordingFolder{}

			q := Request{Cursor: f.store.Cursor(), Owed: c.own}
			info := testkit.Value(f.sim.Info(ctx))
			_, err := New(f.sim, f.store, got, f.scope, f.o).restore(ctx, q, info, new(Report))
			if err != nil || !maps.Equal(got, c.want) {
				t.Errorf("got %v and %v, want %v", got, err, c.want)
			}
		})
	}
}

func TestRestoreBringsBackNoRowThatABusyFoldHasDeleted(t *testing.T) {
	f := lackingThreeRows(t, 4, kv.PendingAudit{}, kv.PendingAudit{Why: kv.AuditListing, At: 6})
	setMeta(t, f.store, "settled", []byte("2"))
	ctx := testkit.Context(t)
	got := recordingFolder{}

	info := testkit.Value(f.sim.Info(ctx))
	_, err := New(f.sim, f.store, got, f.scope, f.o).restore(ctx, Request{Cursor: f.store.Cursor()}, info, new(Report))
	if want := (recordingFolder{"fifth": "put"}); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v and %v, want %v", got, err, want)
	}
}
