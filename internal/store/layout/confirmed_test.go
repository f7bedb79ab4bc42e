package layout_test

import (
	"testing"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestFormatOfTheConfirmedRecord(t *testing.T) {
	op := layout.Confirmation{Revision: 20, CompleteTo: 7}.Op()
	testkit.Released(t, "the name of the record confirmed", op.Key, "M.confirmed")
	testkit.Released(t, "the record confirmed", op.Value, "20 7")

	op = layout.Confirmation{Revision: 8, CompleteTo: 7, Inferred: true}.Op()
	testkit.Released(t, "the record of an inferred confirmation", op.Value, "8 7 inferred")
}

func TestConfirmationOf(t *testing.T) {
	type records = map[string]string
	pending := string(kv.PendingAudit{Why: kv.AuditListing, At: 40}.AppendBytes(nil))
	recorded := layout.Confirmation{Revision: 20, CompleteTo: 7}
	inferred := layout.Confirmation{Revision: 31, CompleteTo: 30, Inferred: true}

	for name, c := range map[string]struct {
		records records
		want    layout.Confirmation
	}{
		"no records":                   {},
		"a damaged record":             {records: records{"confirmed": "20 inferred"}},
		"a pending audit":              {records: records{"complete": "30", "owed": pending}},
		"a record":                     {records{"confirmed": "20 7"}, recorded},
		"a record and its own trace":   {records{"confirmed": "20 7", "complete": "7"}, recorded},
		"a record and a pending audit": {records{"confirmed": "20 7", "complete": "30", "owed": pending}, recorded},
		"a trace":                      {records{"complete": "30"}, inferred},
		"a record and a later trace":   {records{"confirmed": "20 7", "complete": "30"}, inferred},
		"a trace that was passed on":   {records{"confirmed": "31 30 inferred"}, inferred},
	} {
		got, err := layout.ConfirmationOf(storeWith(t, evictingAt(50), c.records))
		if err != nil || got != c.want {
			t.Errorf("%s: got %+v and %v, want %+v", name, got, err, c.want)
		}
	}
}
