package writes

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// TestRevertMatchesTheLog compares reverts to random revisions with the log's own history, across restarts, lost watches and
// damaged files.
func TestRevertMatchesTheLog(t *testing.T) {
	reverted, refused := 0, 0
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			rnd, n := rand.New(rand.NewPCG(seed, 0)), newUndoNode(t, rig.Backends[0], kvtest.Limits{})
			n.o.Batch.Max, n.o.Journal.MaxBytes = 1+rnd.IntN(4), 64<<10
			n.start().set("z=0")
			write := func() {
				for range 1 + rnd.IntN(4) {
					n.write(fmt.Sprintf("%c=%s", 'a'+rnd.IntN(5), []string{"", fmt.Sprint(rnd.Int(), strings.Repeat("x", 500))}[min(rnd.IntN(4), 1)]))
				}
			}
			for range 40 {
				switch rnd.IntN(8) {
				case 0:
					n.Close(t)
					files, _ := filepath.Glob(n.dir + "/*.journal/*")
					if rnd.IntN(3) == 0 {
						_ = os.Truncate(files[rnd.IntN(len(files))], rnd.Int64N(3000))
					}
					write()
					n.start()
				case 1:
					n.log.LoseWatches()
					write()
				case 2, 3:
					last := uint64(n.applied())
					to := last - rnd.Uint64N(min(last, 25))
					if _, err := n.Routes.Revert(testkit.Context(t), ft.RouteAll(), rig.ToRevision(runtime.Seq(to))); errors.Is(err, runtime.ErrNotCovered) {
						refused++
					} else if got, want := valuesAt(n.log, n.log.Bounds().Last), valuesAt(n.log, to); err != nil || !slices.Equal(got, want) {
						t.Fatalf("seed %d: revert from %d to %d: error %v\n got %.40q\nwant %.40q", seed, last, to, err, got, want)
					} else {
						reverted++
					}
				default:
					write()
				}
				synctest.Wait()
			}
		})
	}
	if reverted < 100 || refused < 10 {
		t.Errorf("%d reverts and %d refusals are too few to show anything", reverted, refused)
	}
}

func valuesAt(log *kvtest.Log, revision uint64) (all []string) {
	for key, e := range log.Truth(kv.AllKeys(), revision) {
		all = append(all, key+string(e.Value))
	}
	slices.Sort(all)
	return all
}
