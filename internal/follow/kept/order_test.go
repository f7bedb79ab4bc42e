package kept

import (
	"fmt"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func TestOldestMortal(t *testing.T) {
	never := kv.Update{Op: kv.OpPut, Key: "never", Version: kv.Revision(2), TTL: -1}
	s := apply(t, supplierOf(t, 1, "marked", "never", "z", "a"), store.Batch{Ops: []store.Op{
		{Key: store.AppendKey(nil, store.SpaceUnconfirmed, "marked"), Value: []byte{}}, store.TTLOp(&never),
	}})
	for from, want := range map[uint64]uint64{0: 3, 4: 4, 5: 0} {
		checkEqual(t, fmt.Sprint("from revision ", from), testkit.Value(OldestMortal(t.Context(), s, from)), want)
	}
}

func TestATableThatOutlivesTTLsIsNotLostInOrder(t *testing.T) {
	tables := []Table{{Prefix: "a."}, {Prefix: "a.b.", OutlivesTTLs: true}, {Prefix: "a.b.c."}, {Prefix: "d."}}
	checkEqual(t, "without TTLs", LostInOrder(tables, false), []string{"a.", "a.b.", "a.b.c.", "d."})
	checkEqual(t, "with TTLs", LostInOrder(tables, true), []string{"d."})
}

func TestGapsNarrowOnlyUnderTheirPrefixes(t *testing.T) {
	got := AtFirstLoad(9).LimitedUnder([]string{"a."}, 3, false)
	checkEqual(t, "the gaps under the prefix", got.Over("a.b"), AtFirstLoad(3).Gaps)
	checkEqual(t, "the other gaps", got.Over("b."), AtFirstLoad(9).Gaps)
}

func TestWithTTLsOnlyTheBeginningOfTheGapsNarrows(t *testing.T) {
	got := AtFirstLoad(9).LimitedUnder([]string{"a."}, 3, true)
	checkEqual(t, "the gaps under the prefix", got.Over("a.b"), Gaps{Before: 3, Revisions: Revisions{{UpTo: 9}}})
}
