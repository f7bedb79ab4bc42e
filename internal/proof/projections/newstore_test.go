package projections

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

func TestARenamedTableKeepsItsRecordOfRules(t *testing.T) {
	inWorld(t, func(w *world) {
		l, dir, o := &ledger{world: w, codec: foldv1.Codec_CODEC_PROTO}, w.TempDir(), options("1", 0)
		l.deposit(5)
		l.run(dir, true, o, nil)

		// This gives the store of a release with another name and other rules for the table.
		earlier := strings.NewReplacer(`"ledger.v1.Receipt":""`, `"ledger.v1.Slip":"other"`,
			"ledger.v1.Receipt", "ledger.v1.Slip")
		s, b := w.open(dir), new(store.Batch)
		for key, value := range rig.Dump(w.T, s, store.SpaceMeta) {
			if newKey, newValue := earlier.Replace(key), earlier.Replace(value); newKey != key || newValue != value {
				b.Ops = append(b.Ops, store.Op{Key: []byte(key), Delete: true},
					store.Op{Key: []byte(newKey), Value: []byte(newValue)})
			}
		}
		testkit.Must(w.T, errors.Join(s.Apply(w.ctx, b, s.Cursor()), s.Close()))

		w.first = 3 // so the node can't rebuild, and logs its doubt
		const want = "the rules of table ledger.v1.Receipt have changed"
		if n := l.run(dir, true, o, nil); n != 5 || !strings.Contains(l.log.String(), want) {
			w.Errorf("%d receipts, and the log %q; want 5 and %q", n, &l.log, want)
		}
	})
}

func TestANewNodeRaisesNoAlertForEarlierRecords(t *testing.T) {
	inWorld(t, func(w *world) {
		l := &ledger{world: w, codec: foldv1.Codec_CODEC_PROTO}
		w.land(w.tail(), "", []byte{0xff})
		l.run(w.TempDir(), true, options("1", 0), func(p *runtime.Projection) {
			testkit.Check(p.WaitHydrated(w.ctx))
			want := func(all uint64, alert bool) {
				w.Helper()
				s, raised := p.Status(), false
				for _, c := range s.Conditions(time.Now()) {
					raised = raised || c.Name == "set_aside" && len(c.Findings) > 0
				}
				if s.SetAside != all || s.SetAsideAtLoad != 1 || raised != alert {
					w.Errorf("%d set aside, %d at the load, alert: %v; want %d, 1 and %v",
						s.SetAside, s.SetAsideAtLoad, raised, all, alert)
				}
			}
			want(1, false)
			w.land(w.tail(), "", []byte{0xff})
			testkit.Check(p.Sync(w.ctx))
			want(2, true)
		})
	})
}
