//go:build unix

package foldhttp

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/store"
)

// countingGetter counts the keys that its iterators have found.
type countingGetter struct {
	store.Getter
	found *int
}

func (g countingGetter) Iter(o store.IterOptions) (store.Iterator, error) {
	it, err := g.Getter.Iter(o)
	return countingIterator{it, g.found}, err
}

type countingIterator struct {
	store.Iterator
	found *int
}

func (it countingIterator) Next() bool {
	*it.found++
	return it.Iterator.Next()
}

func TestTheNodeSelectsTheRows(t *testing.T) {
	for _, rows := range []int{20, 200} {
		log, ctx := newLog(), testkit.Context(t)
		log.Set("route.t.a", "no route")
		for i := range rows {
			log.Set(fmt.Sprintf("other.t%d.n%d", i, i), "v")
		}
		f := startFold(t, log, t.TempDir())

		var lines atomic.Int64
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			answer := httptest.NewRecorder()
			serveRows(answer, r, f)
			lines.Store(int64(strings.Count(answer.Body.String(), "\n")))
			fmt.Fprint(w, answer.Body)
		}))
		t.Cleanup(node.Close)

		for q, want := range map[RowQuery][]string{
			{Rejected: true}:                         {"route.t.a"},
			{Rejected: true, Prefix: "other."}:       nil,
			{Rejected: true, Filter: "route.*.b"}:    nil,
			{Unconfirmed: true}:                      nil,
			{Prefix: "other.", Filter: "other.*.n7"}: {"other.t7.n7"},
		} {
			var got []string
			_, err := NewClient(node.URL).Query(ctx, q, func(r Row) error { got = append(got, r.Key); return nil })
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("%+v: got %q and %v, want %q", q, got, err, want)
			}
			if sent := int(lines.Load()) - 1; sent != len(want) {
				t.Errorf("%+v: got %d of %d rows from the node, want %d", q, sent, rows, len(want))
			}
		}

		snap, visited := testkit.Value(f.Snapshot()), 0
		err := RowQuery{Rejected: true}.Scan(ctx, countingGetter{snap.Raw(), &visited}, func(Row) error { return nil })
		testkit.Must(t, snap.Close())
		if err != nil || visited > 10 {
			t.Errorf("got %d visits (%v) for one rejected key among %d, want at most 10", visited, err, rows)
		}
	}
}
