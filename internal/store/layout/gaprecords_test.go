package layout_test

import (
	"math"
	"slices"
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

func TestFormatOfTheRecordsOfTTLs(t *testing.T) {
	const record = "a.{id} b.{x}.{y...}"
	patterns := []string{"a.{id}", "b.{x}.{y...}"}
	testkit.Released(t, "the record ends-with-ttl", layout.EndsWithTTLRecord(patterns), record)
	s := storeWith(t, kv.CursorAt(7), map[string]string{"ends-with-ttl": record})
	if got, err := layout.EndsWithTTL(s); !slices.Equal(got, patterns) || err != nil {
		t.Errorf("read %q and %v, want %q", got, err, patterns)
	}

	testkit.Released(t, "the name of a record", layout.MetaBoundedTo, "bounded-to")
	for text, bounded := range map[string]layout.BoundedTo{"": {}, "17 0": {Log: 17}, "17 5": {Log: 17, Revision: 5}} {
		testkit.Released(t, "the record bounded-to", bounded.Record(), text)
		if got := layout.ParseBoundedTo(text); got != bounded {
			t.Errorf("read %q as %+v, want %+v", text, got, bounded)
		}
	}
}

func TestFormatOfTheNextDeadline(t *testing.T) {
	const record = "7 1234 1700000000000000000"
	next := layout.NextDeadline{Cursor: 7, Rows: 1234, UnixNano: 1_700_000_000_000_000_000}
	testkit.Released(t, "the record next-deadline", string(next.Record()), record)
	for text, want := range map[string]layout.NextDeadline{record: next, "7 1234": {}, "": {}} {
		s := storeWith(t, kv.CursorAt(7), map[string]string{"next-deadline": text})
		if got, err := layout.ReadNextDeadline(s); got != want || err != nil {
			t.Errorf("read %q as %+v and %v, want %+v", text, got, err, want)
		}
	}
}

func TestFormatOfAShortenedTTL(t *testing.T) {
	u := kv.Update{Op: kv.OpPut, Key: "a", Version: kv.Revision(8), UnixNano: 1000, TTL: 60, Expires: 1050}
	for record, want := range map[string]layout.Lifetime{
		"\x08\x64\x03\xa0\x1f": {Deadline: 1050, ReplacedUntil: 2000, NeedsMarker: true},
		"\x08\x64\x02\xa0\x1f": {Deadline: 1050, ReplacedUntil: 2000},
		"\x08\x64\x03\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01": {
			Deadline: 1050, ReplacedUntil: layout.Forever, NeedsMarker: true,
		},
	} {
		op := store.TTLOp(&u)
		layout.MarkShortened(&op, want)
		testkit.Released(t, "the record of a shortened TTL", string(op.Value), record)
		wantLifetime(t, u, record, want)
	}

	// This form is only read.
	wantLifetime(t, u, "\x08\x64\x01",
		layout.Lifetime{Deadline: 1050, ReplacedUntil: layout.Forever, NeedsMarker: true})
}

func wantLifetime(t *testing.T, u kv.Update, record string, want layout.Lifetime) {
	t.Helper()
	s, op := storeWith(t, kv.CursorAt(7), nil), store.TTLOp(&u)
	op.Value = []byte(record)
	testkit.Must(t, s.Apply(t.Context(), &store.Batch{Updates: []kv.Update{u}, Ops: []store.Op{op}}, kv.CursorAt(8)))
	if got, _, err := layout.ReadLifetime(s, u.Key); got != want || err != nil {
		t.Errorf("read %q as %+v and %v, want %+v", record, got, err, want)
	}
	if ttl, err := store.TTLOf(s, u.Key, 8); ttl != 50 || err != nil {
		t.Errorf("the TTL in %q is %d and %v, want 50", record, ttl, err)
	}
}
