package kept

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

var releasedMissed = Missed{
	Before: 2, Revisions: Revisions{{0, 2}, {5, 7}},
	Parts: []Part{{Prefixes: []string{"a."}, Before: 1, Revisions: Revisions{{0, 1}}}},
	AsOf:  8,
}

const releasedMissedFields = `"before":"2","revisions":[{"after":"0","up_to":"2"},{"after":"5","up_to":"7"}],` +
	`"parts":[{"prefixes":["a."],"before":"1","revisions":[{"after":"0","up_to":"1"}]}],"as_of":"8"`

func TestFormatOfTheMissedRecord(t *testing.T) {
	const released = `{"log":"150",` + releasedMissedFields + `,"shown":true}`
	record := Record{Log: 150, Missed: releasedMissed, Shown: true}
	testkit.Released(t, "the record missed", record.Bytes(), released)
	testkit.Released(t, "an empty record missed", Record{Log: 150}.Bytes(), `{"log":"150"}`)

	ops := []store.Op{{Key: []byte("M.missed"), Value: []byte(released)}}
	facts := layout.Facts{Log: kv.LogIdentity{CreatedUnixNano: 150}, Loading: true}
	got, err := ReadRecord(apply(t, supplierOf(t, 1, "k"), store.Batch{Ops: ops}), facts)
	testkit.Must(t, err)
	checkEqual(t, "the released record", got, record)
}

func TestFormatOfOffers(t *testing.T) {
	o := Offer{
		Peer: "p", Prefixes: []string{"a."}, Kept: []string{Shape("a.{id}")}, Dropped: []string{Shape("b.{x}.{y}")},
		Missed: releasedMissed, Unconfirmed: true, PurgeSeen: 3, MayKeepDeleted: true, SawEviction: true,
		Confirmation: layout.Confirmation{Revision: 5, CompleteTo: 4, Inferred: true},
	}
	testkit.Released(t, "an offer", testkit.Value(json.Marshal(o)),
		`{"peer":"p","prefixes":["a."],"kept":["a.*"],"dropped":["b.*.*"],"missed":{`+releasedMissedFields+`},`+
			`"unconfirmed":true,"purge_seen":"3","may_keep_deleted":true,"saw_eviction":true,`+
			`"confirmation":{"revision":"5","complete_to":"4","inferred":true}}`)
	testkit.Released(t, "an offer that has failed", testkit.Value(json.Marshal(Offer{Peer: "p", Error: "e"})),
		`{"peer":"p","error":"e","missed":{}}`)
}

func TestFormatOfPages(t *testing.T) {
	q := PageQuestion{
		UpTo: 1, WrittenBefore: 2, Keys: []string{"k"}, Prefix: "p", After: "a",
		Values: Old{UpTo: 3, WrittenBefore: 4}, ValuesAfter: 5, AsOf: 6, Bytes: 7,
	}
	testkit.Released(t, "a question for a page", testkit.Value(json.Marshal(q)),
		`{"up_to":"1","written_before":"2","keys":["k"],"prefix":"p","after":"a",`+
			`"values":{"up_to":"3","written_before":"4"},"values_after":"5","as_of":"6","bytes":7}`)

	const revision = "\x00\x00\x00\x00\x00\x00\x00" // without its last byte
	const released = "" +
		"\x01a" + "\x02\x01\x00" + "\x0c\x68" + revision + "\x02\x02\x01t" + "\x00" +
		"\x01b" + "\x03\x00\xc8\x01" + "\x0b\x28" + revision + "\x03\x03B" + "\x00" +
		"\x01c" + "\x02\x02\x00" + "\x0b\x28" + revision + "\x04\x04C" + "\x00" +
		"\x01d" + "\x02\x00\x00" + "\x0d\x38" + revision + "\x06\x06bad" + "\x0e\x28" + revision + "\x05\x05good" +
		"\x27" + `{"settled":"6","cursor":"7","last":"d"}`
	q = PageQuestion{Old: everyRow, Values: everyRow, ValuesAfter: 2, Bytes: 60}
	sent := testkit.Value(variedSupplier(t).Page(t.Context(), &q, Page{Settled: 6, Cursor: 7}))
	testkit.Released(t, "a page", sent, released)

	page, err := ParsePage([]byte(released))
	testkit.Must(t, err)
	checkEqual(t, "the released page", *page, Page{Settled: 6, Cursor: 7, Last: "d", Rows: []PageRow{
		{Key: "a", Value: []byte{}, ContentType: "t", Revision: 2, UnixNano: 2, Bare: true},
		{Key: "b", Value: []byte("B"), Revision: 3, UnixNano: 3, TTL: 100},
		{Key: "c", Value: []byte("C"), Revision: 4, UnixNano: 4, Unconfirmed: true},
		{
			Key: "d", Value: []byte("bad"), Revision: 6, UnixNano: 6,
			Rejected: true,
			LastGood: &Row{Key: "d", Value: []byte("good"), Revision: 5, UnixNano: 5},
		},
	}})

	testkit.Released(t, "a page that has failed", (&Page{Error: "e"}).Bytes(),
		"\x28"+`{"settled":"0","cursor":"0","error":"e"}`)
}

func TestFormatOfSawTTL(t *testing.T) {
	var o Offer
	if err := json.Unmarshal([]byte(`{"peer":"p","saw_ttl":true}`), &o); err != nil || !o.SawTTL {
		t.Errorf("the offer is read as %+v and %v, want SawTTL", o, err)
	}
}

func TestFormatOfRecordedDeletes(t *testing.T) {
	record := Record{Log: 150, AsOf: 8, Deletes: AllDeletes, Accepted: 7, Skipped: true}
	testkit.Released(t, "the record missed", record.Bytes(),
		`{"log":"150","as_of":"8","deletes":"all","accepted":"7","skipped":true}`)
	testkit.Released(t, "some deletes", string(SomeDeletes), "some")

	op := DeletedOp(HashOf("a"), 300)
	const released = "M.deleted/ypeBEsobvcr6wjGzmiPcTQ \xac\x02"
	testkit.Released(t, "a recorded delete", string(op.Key)+" "+string(op.Value), released)
	testkit.Released(t, "the question for deletes", testkit.Value(json.Marshal(PageQuestion{Deletes: true})),
		`{"up_to":"0","values":{"up_to":"0"},"as_of":"0","bytes":0,"deletes":true}`)
	page := Page{Deleted: map[string]uint64{"h": 3}, AllDeletesOf: 8}
	testkit.Released(t, "a page of deletes", page.Bytes()[1:],
		`{"settled":"0","cursor":"0","deleted":{"h":3},"all_deletes_of":"8"}`)
}

func TestFormatOfAPendingMarker(t *testing.T) {
	const released = `{"due":"100","marker":{"table":"a.*","prefixes":["a."],"oldest":"7"}}`
	marker := Marker{Table: "a.*", Prefixes: []string{"a."}, Oldest: 7, IsPending: true}
	testkit.Released(t, "a pending marker", marker.Bytes(100), released)

	for name, c := range map[string]struct {
		log  kv.LogInfo
		want bool
	}{
		"before it is due": {kv.LogInfo{ServerTime: time.Unix(0, 99), First: 9}, false},
		"when it is due":   {kv.LogInfo{ServerTime: time.Unix(0, 100)}, true},
		"past a full log's start": {
			kv.LogInfo{ServerTime: time.Unix(0, 99), First: 9, Retention: bySize, MaxBytes: 100, Bytes: 90}, true,
		},
	} {
		got, counts := ParseMarker([]byte(released), c.log)
		checkEqual(t, "the marker", got, marker)
		if counts != c.want {
			t.Errorf("%s: got that it counts: %t, want %t", name, counts, c.want)
		}
	}
}

func TestFormatOfTheFirstRevisionInAQuestion(t *testing.T) {
	q := Question{UpTo: 9, First: 4, Keys: []string{"a"}}
	testkit.Released(t, "the question", testkit.Value(json.Marshal(q)), `{"up_to":"9","first":"4","keys":["a"]}`)
}
