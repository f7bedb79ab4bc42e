package kept

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

var everyRow = Old{UpTo: math.MaxUint64}

func putOf(key, value string, revision uint64) kv.Update {
	return kv.Update{
		Op: kv.OpPut, Key: key, Value: []byte(value), Version: kv.Revision(revision), UnixNano: int64(revision),
	}
}

// variedSupplier has a plain row a, a row b with a TTL, an unconfirmed row c, and a rejected row d with a good value.
func variedSupplier(t *testing.T) Supplier {
	from := supplierOf(t, 0, "lock.1")
	a, b, c := putOf("a", "A", 2), putOf("b", "B", 3), putOf("c", "C", 4)
	good, d := putOf("d", "good", 5), putOf("d", "bad", 6)
	a.ContentType, b.TTL, d.Rejected = "t", 100, true
	apply(t, from, store.Batch{Updates: []kv.Update{a, b, c, d}, Ops: []store.Op{
		store.TTLOp(&b),
		{Key: store.AppendKey(nil, store.SpaceUnconfirmed, "c"), Value: []byte{}},
		layout.AcceptedOp("d", store.AppendRecord(nil, &good)),
	}})
	return from
}

// readPages asks until a page is the last one.
func readPages(t *testing.T, from Supplier, q PageQuestion) (rows []PageRow, pages int) {
	t.Helper()
	for pages < 1000 {
		page, err := ParsePage(testkit.Value(from.Page(t.Context(), &q, Page{})))
		testkit.Must(t, err)
		rows, pages = append(rows, page.Rows...), pages+1
		if page.Last == "" {
			return rows, pages
		}
		q.After, q.Keys = page.Last, q.Keys[slices.Index(q.Keys, page.Last)+1:]
	}
	t.Fatalf("got %d pages, want an end", pages)
	return nil, 0
}

// describe writes a row as key@revision=value, followed by its notes.
func describe(rows []PageRow) string {
	var all []string
	for _, r := range rows {
		text := fmt.Sprintf("%s@%d=%s", r.Key, r.Revision, r.Value)
		if r.Bare {
			text += " bare"
		}
		if r.TTL != 0 {
			text += " ttl " + r.TTL.String()
		}
		if r.Unconfirmed {
			text += " unconfirmed"
		}
		if good := r.LastGood; good != nil {
			text += fmt.Sprintf(" after %s@%d=%s", good.Key, good.Revision, good.Value)
		}
		all = append(all, text)
	}
	return strings.Join(all, ", ")
}

func TestPageHasWhatItsQuestionSelects(t *testing.T) {
	const a, b, c, d = "a@2=A", "b@3=B ttl 100ns", "c@4=C unconfirmed", "d@6=bad after d@5=good"
	const bareA, bareB, bareC, bareD = "a@2= bare", "b@3= bare", "c@4= bare unconfirmed", "d@6= bare"
	from, all := variedSupplier(t), Question{Old: everyRow}
	keys := []string{"d", "absent", "lock.1", "b"}
	question := func(q Question) PageQuestion { return PageQuestion{Question: q, Values: everyRow} }

	for name, tc := range map[string]struct {
		q    PageQuestion
		want []string
	}{
		"all rows":          {question(all), []string{a, b, c, d}},
		"up to a revision":  {question(Question{UpTo: 3}), []string{a, b}},
		"before a time":     {question(Question{WrittenBefore: 3}), []string{a}},
		"a prefix":          {question(Question{Old: everyRow, Prefix: "b"}), []string{b}},
		"after a key":       {question(Question{Old: everyRow, After: "b"}), []string{c, d}},
		"before the prefix": {question(Question{Old: everyRow, Prefix: "c", After: "a"}), []string{c}},
		"past the prefix":   {question(Question{Old: everyRow, Prefix: "b", After: "c"}), nil},
		"no values":         {PageQuestion{Question: all}, []string{bareA, bareB, bareC, bareD}},
		"some values": {
			PageQuestion{Question: all, ValuesAfter: 2, Values: Old{UpTo: 4}}, []string{bareA, b, c, bareD},
		},
		"keys get all values": {
			PageQuestion{Old: everyRow, Keys: keys, ValuesAfter: 9}, []string{d, b},
		},
	} {
		for _, size := range []int{0, 1, LargestPage} {
			tc.q.Bytes = size
			rows, _ := readPages(t, from, tc.q)
			checkEqual(t, fmt.Sprintf("%s, by %d bytes", name, size), describe(rows), strings.Join(tc.want, ", "))
		}
	}
}

func TestRowsThatAwaitTheirMarksAreUnconfirmed(t *testing.T) {
	from := supplierOf(t, 0, "a", "b", "c")
	from.UnmarkedTo = 2
	rows, _ := readPages(t, from, PageQuestion{Old: everyRow, Values: everyRow})
	checkEqual(t, "rows", describe(rows), "a@1= unconfirmed, b@2= unconfirmed, c@3=")
}

func TestPagingReturnsEachRowOnce(t *testing.T) {
	var keys []string
	for i := range 300 { // the store has "row.1.x" before "row.1-x", unlike the order of strings
		keys = append(keys, fmt.Sprintf("row.%03d.x", i), fmt.Sprintf("row.%03d-x", i))
	}
	from := supplierOf(t, 100, append([]string{"other", "rows"}, keys...)...)

	for _, q := range []Question{{Old: everyRow, Prefix: "row."}, {Old: everyRow, Keys: keys}} {
		rows, pages := readPages(t, from, PageQuestion{Question: q, Values: everyRow, Bytes: 1050})
		var got []string
		for _, row := range rows {
			got = append(got, row.Key)
		}
		checkEqual(t, "keys", got, keys)
		if pages < 60 || pages > 80 {
			t.Errorf("got %d pages, want 60 to 80", pages)
		}
	}
}

func TestAskerCannotRaiseTheLargestPage(t *testing.T) {
	from := supplierOf(t, LargestPage/2, "a", "b", "c")
	q := PageQuestion{Old: everyRow, Values: everyRow, Bytes: math.MaxInt}
	page := testkit.Value(ParsePage(testkit.Value(from.Page(t.Context(), &q, Page{}))))
	if len(page.Rows) != 2 || page.Last != "b" {
		t.Errorf("got %d rows up to %q, want 2 up to \"b\"", len(page.Rows), page.Last)
	}
}

func TestPageEndsWhenItsTimeIsUp(t *testing.T) {
	var keys []string
	for i := range 2 * clockEvery {
		keys = append(keys, fmt.Sprintf("row.%03d", i))
	}
	began := time.Now().Add(-2 * pageTime)
	w := &pageWriter{Supplier: supplierOf(t, 0, keys...), q: &PageQuestion{}, began: began, limit: LargestPage}
	checkEqual(t, "the end of a page without rows", testkit.Value(w.addPrefix(t.Context())), keys[clockEvery-1])
}

func variedPage(t *testing.T) []byte {
	q := PageQuestion{Old: everyRow, Values: everyRow, Bytes: LargestPage}
	return testkit.Value(variedSupplier(t).Page(t.Context(), &q, Page{Settled: 6, Cursor: 6}))
}

// A page that is cut short must not pass for the last one.
func TestTruncatedPageIsRefused(t *testing.T) {
	whole := variedPage(t)
	for size := range len(whole) {
		if page, err := ParsePage(whole[:size:size]); err == nil {
			t.Errorf("the first %d of %d bytes give %+v, want an error", size, len(whole), page)
		}
	}
}

func TestDamagedPageIsNoDamageOfTheStore(t *testing.T) {
	whole := variedPage(t)
	for i := range whole {
		for _, b := range []byte{0, 1, 0x7f, 0x80, 0xff} {
			damaged := bytes.Clone(whole)
			damaged[i] = b
			if _, err := ParsePage(damaged); errors.Is(err, store.ErrCorrupt) {
				t.Errorf("%#x at byte %d returns %v, want no %v", b, i, err, store.ErrCorrupt)
			}
		}
	}

	record := string(store.AppendRecord(nil, new(putOf("k", "v", 1))))
	for name, parts := range map[string][]string{
		"no flags":                   {"k", "", record, "", "{}"},
		"no TTL":                     {"k", "\x00", record, "", "{}"},
		"no record":                  {"k", "\x00\x00", "", "", "{}"},
		"a damaged last good record": {"k", "\x00\x00", record, "\xff", "{}"},
	} {
		var page []byte
		for _, part := range parts {
			page = protowire.AppendString(page, part)
		}
		if _, err := ParsePage(page); !errors.Is(err, errMalformed) {
			t.Errorf("%s: got %v, want %v", name, err, errMalformed)
		}
	}
}

func TestReadOffer(t *testing.T) {
	audit := func(why kv.AuditReason) store.Op {
		return metaOp(store.MetaPendingAudit, string(kv.PendingAudit{Why: why, At: 9}.AppendBytes(nil)))
	}
	confirmation := layout.Confirmation{Revision: 4, CompleteTo: 3}
	for name, c := range map[string]struct {
		op   store.Op
		want Offer
	}{
		"a loss":         {audit(kv.AuditListing), Offer{Missed: missing(Range{0, 9})}},
		"a gap":          {audit(kv.AuditMarkers), Offer{MayKeepDeleted: true}},
		"rows to mark":   {metaOp(store.MetaUnmarked, "1"), Offer{Unconfirmed: true}},
		"a confirmation": {confirmation.Op(), Offer{Confirmation: confirmation}},
		"a marked row": {
			store.Op{Key: store.AppendKey(nil, store.SpaceUnconfirmed, "k"), Value: []byte{}}, Offer{Unconfirmed: true},
		},
	} {
		snap := testkit.Value(apply(t, supplierOf(t, 1, "k"), store.Batch{Ops: []store.Op{c.op}}).Snapshot())
		got, err := ReadOffer(snap)
		testkit.Must(t, errors.Join(err, snap.Close()))
		checkEqual(t, name, got, c.want)
	}
}

func TestWorseDoubtOutweighsAllLesserOnes(t *testing.T) {
	lost := missing(Range{5, 9})
	rising := []Offer{
		{},
		{PurgeSeen: 3},
		{Unconfirmed: true},
		{Unconfirmed: true, PurgeSeen: 3},
		{Missed: lost},
		{Missed: lost, Unconfirmed: true, PurgeSeen: 3},
		{Missed: AtFirstLoad(2)},
		{Missed: AtFirstLoad(2).Lose(5, 9)},
	}
	checkEqual(t, "the doubt of a complete node", rising[0].Doubt(), 0)
	for i, o := range rising[1:] {
		if got, less := o.Doubt(), rising[i].Doubt(); got <= less {
			t.Errorf("%+v has doubt %d, want more than the %d of %+v", o, got, less, rising[i])
		}
	}
}

func TestOfferCovers(t *testing.T) {
	profiles := Table{Pattern: "user.{region}.{id}.profile", Prefix: "user."}
	both, dropsUsers := []Table{users, orders}, Offer{Prefixes: allKeys, Dropped: []string{"user.*.*"}}
	for name, c := range map[string]struct {
		offer  Offer
		scope  []string
		tables []Table
		want   []string
	}{
		"a node of another service": {Offer{Prefixes: allKeys}, allKeys, both, allKeys},
		"a scoped peer":             {Offer{Prefixes: inEU}, allKeys, both, inEU},
		"a scoped asker":            {Offer{Prefixes: allKeys}, inEU, both, inEU},
		"another scope":             {Offer{Prefixes: inUS}, inEU, both, nil},
		"drops one table":           {dropsUsers, allKeys, both, []string{"order."}},
		"drops all in the scope":    {dropsUsers, inEU, both, nil},
		"drops an unrelated table":  {dropsUsers, allKeys, both[1:], allKeys},
		"drops one of a prefix":     {dropsUsers, allKeys, []Table{users, profiles}, nil},
	} {
		checkEqual(t, name, append([]string(nil), c.offer.Covers(c.scope, c.tables, false)...), c.want)
	}
}
