package schemas

import (
	"fmt"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// TestEvolveManyRows rechecks many rows: no batch is larger than the bound, and the progress never goes back.
func TestEvolveManyRows(t *testing.T) {
	testkit.Long(t)
	const rows, batches = 20_000, 4
	v := rig.ItemVersions(t)
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		// The rows must be in the bucket too. A fold that runs would delete those that only its store has.
		for i := range rows {
			id := fmt.Sprintf("k%06d", i)
			log.Set("item."+id, rig.ItemProto(id, uint32(i), "a text that is too long", 0))
		}
		first := rig.BeginRun(t, b, dir, log, v["plain"], rig.RunOptions{})
		first.CaughtUp()
		first.End()
		most, applies := 0, 0
		var told []runtime.RebuildProgress
		for _, version := range []string{"small", "plain"} {
			l := rig.BeginRun(t, b, dir, log, v[version], rig.RunOptions{
				Events: runtime.Events{Rebuild: func(p runtime.RebuildProgress) { told = append(told, p) }},
				BeforeApply: func(_ int, b *store.Batch, _ kv.Cursor) error {
					applies++
					most = max(most, len(b.Ops)+len(b.Updates))
					return nil
				},
			})
			testkit.Must(t, l.Fold.WaitHydrated(testkit.Context(t)))
			want := uint64(0)
			if version == "small" {
				want = rows
			}
			if got := l.Fold.Status().RejectedKeys; got != want {
				t.Errorf("%s: %d rejected keys, want %d", version, got, want)
			}
			l.End()
			for i, p := range told {
				if p.Total != rows || p.Done > rows || i > 0 && p.Done <= told[i-1].Done || i == len(told)-1 && p.Done != rows {
					t.Errorf("%s: progress %d is %+v after %+v", version, i, p, told[max(i-1, 0)])
				}
			}
			if len(told) < batches || applies < batches || most > 16_384+16 {
				t.Errorf("%s: %d reports, %d applies, the largest of %d writes", version, len(told), applies, most)
			}
			told, applies = nil, 0
		}
	})
}
