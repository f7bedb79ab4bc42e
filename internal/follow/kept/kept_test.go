package kept

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// supplierOf returns a supplier whose keys have the revisions 1, 2 and so on, each written at that nanosecond.
func supplierOf(t *testing.T, valueBytes int, keys ...string) Supplier {
	s := testkit.Value(pebblestore.Open(t.TempDir(), pebblestore.Options{BallastBytes: -1}))
	t.Cleanup(func() { testkit.Must(t, s.Close()) })

	var batch store.Batch
	for i, key := range keys {
		batch.Updates = append(batch.Updates, kv.Update{
			Op: kv.OpPut, Key: key, Value: make([]byte, valueBytes),
			Version: kv.Revision(uint64(i + 1)), UnixNano: int64(i + 1),
		})
	}
	testkit.Must(t, s.Apply(t.Context(), &batch, kv.CursorAt(uint64(len(keys)))))
	return Supplier{Rows: s, Keeps: func(key string) bool { return !strings.HasPrefix(key, "lock.") }}
}

// find asks the first supplier that a question is for. It returns the keys found, and the number of questions.
func find(t *testing.T, s Search, suppliers ...Supplier) (keys []string, questions int, err error) {
	ask := func(ctx context.Context, q *Question) (Answer, error) {
		questions++
		i := slices.IndexFunc(suppliers, func(from Supplier) bool { return q.IsFor(from.Scope) })
		if i < 0 {
			return Answer{}, ErrNoAnswer
		}
		return suppliers[i].Answer(ctx, q)
	}
	err = s.Run(t.Context(), ask, func(a Answer) {
		for _, row := range a.Rows {
			keys = append(keys, row.Key)
		}
	})
	return keys, questions, err
}

func TestSearchFindsOnlyOldRowsThatAreKept(t *testing.T) {
	from := supplierOf(t, 1, "b.1", "a.1", "lock.1", "ab.1", "a.2")
	for _, c := range []struct {
		search Search
		want   string
	}{
		{Search{UpTo: 4, Prefixes: []string{""}}, "a.1 ab.1 b.1"},
		{Search{UpTo: 5, Prefixes: []string{"a."}}, "a.1 a.2"},
		{Search{WrittenBefore: 2, Prefixes: []string{""}}, "b.1"},
		{Search{UpTo: 4, Keys: []string{"b.1", "a.2", "absent", "lock.1", "b.1"}}, "b.1"},
		{Search{Prefixes: []string{""}}, ""},
	} {
		if keys, _, err := find(t, c.search, from); strings.Join(keys, " ") != c.want || err != nil {
			t.Errorf("%+v finds %q and %v, want %q", c.search, keys, err, c.want)
		}
	}
}

func TestPagesHaveEachRowOnce(t *testing.T) {
	var keys []string
	for i := range 4000 {
		keys = append(keys, fmt.Sprintf("row.%04d", i))
	}
	from, all := supplierOf(t, 200, keys...), Old{UpTo: 4000}
	for _, s := range []Search{{Old: all, Keys: keys}, {Old: all, Prefixes: []string{"row."}}} {
		got, questions, err := find(t, s, from)
		if !slices.Equal(got, keys) || questions < 4 || questions > 8 || err != nil {
			t.Errorf("got %d keys in %d pages and %v, want all %d in 4 to 8", len(got), questions, err, len(keys))
		}
	}
}

func TestEachScopeAnswersForItsOwnKeys(t *testing.T) {
	a, b := supplierOf(t, 1, "a.1", "a.2"), supplierOf(t, 1, "b.1")
	a.Scope, b.Scope = testkit.Value(kv.Prefixes("a.")), testkit.Value(kv.Prefixes("b."))

	keys, _, err := find(t, Search{UpTo: 9, Keys: []string{"b.1", "a.2", "a.1"}}, a, b)
	if want := []string{"a.1", "a.2", "b.1"}; !slices.Equal(keys, want) || err != nil {
		t.Errorf("got %q and %v, want %q", keys, err, want)
	}
	for _, s := range []Search{{Keys: []string{"a.1", "c.1"}}, {Prefixes: []string{""}}, {Prefixes: []string{"a"}}} {
		if _, _, err := find(t, s, a, b); err != ErrNoAnswer {
			t.Errorf("%+v returns %v, want %v, since no scope covers it", s, err, ErrNoAnswer)
		}
	}
}

func TestSurelyEvicted(t *testing.T) {
	now := time.Unix(100, 0)
	for _, c := range []struct {
		log  kv.LogInfo
		want Old
	}{
		{kv.LogInfo{}, Old{}},
		{kv.LogInfo{First: 7, ServerTime: now}, Old{UpTo: 6}},
		{kv.LogInfo{First: 1, ServerTime: now, Retention: kv.Retention{MaxAge: time.Minute}}, Old{WrittenBefore: 39e9}},
	} {
		if got := SurelyEvicted(c.log); got != c.want {
			t.Errorf("got %+v for %+v, want %+v", got, c.log, c.want)
		}
	}
}

func TestFormatOfQuestionsAndAnswers(t *testing.T) {
	q := Question{UpTo: 1, WrittenBefore: 2, Keys: []string{"k"}, Prefix: "p", After: "a"}
	testkit.Released(t, "a question for kept rows", testkit.Value(json.Marshal(q)),
		`{"up_to":"1","written_before":"2","keys":["k"],"prefix":"p","after":"a"}`)

	row := Row{Key: "k", Value: []byte("v"), ContentType: "c", Revision: 1, UnixNano: 2, TTL: 3, Unconfirmed: true}
	a := Answer{Rows: []Row{row}, Last: "l", Incomplete: true, Error: "e"}
	testkit.Released(t, "its answer", testkit.Value(json.Marshal(a)),
		`{"rows":[{"key":"k","value":"dg==","content_type":"c","revision":"1","unix_nano":"2","ttl":"3",`+
			`"unconfirmed":true}],"last":"l","incomplete":true,"error":"e"}`)
}
