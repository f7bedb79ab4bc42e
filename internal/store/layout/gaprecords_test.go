package layout_test

import (
	"math"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func TestFormatOfTheFloorWithASize(t *testing.T) {
	floor := kv.Floor{Life: time.Second, Bytes: 4096, Messages: math.MaxInt64, Largest: 512}
	const record = "1000000000 4096 9223372036854775807 512"
	testkit.Released(t, "the record floor", layout.FloorRecord(floor), record)

	s := storeWith(t, kv.CursorAt(7), map[string]string{"floor": record})
	if got := testkit.Value(layout.FactsOf(s)).Log.Floor; got != floor {
		t.Errorf("read %q as %+v, want %+v", record, got, floor)
	}
}

func TestFormatOfPurgeSeen(t *testing.T) {
	audit := string(kv.PendingAudit{Why: kv.AuditMarkers, At: 7}.AppendBytes(nil))
	for record, revision := range map[string]uint64{"": 0, "1": layout.AnyRevision, "7": 7} {
		testkit.Released(t, "the record purge-seen", layout.PurgeSeenRecord(revision), record)

		s := storeWith(t, kv.CursorAt(7), map[string]string{"purge-seen": record, store.MetaPendingAudit: audit})
		if got := testkit.Value(layout.FactsOf(s)).PurgeSeen; got != revision {
			t.Errorf("read %q as %d, want %d", record, got, revision)
		}
	}
}

func TestFormatOfAConfirmedGap(t *testing.T) {
	testkit.Released(t, "a store's directory", layout.ConfirmedGapFile, "confirmed-gap")
	testkit.Released(t, "the file confirmed-gap", layout.ConfirmedGap(1700000001, 7), "1700000001 7\n")
}
