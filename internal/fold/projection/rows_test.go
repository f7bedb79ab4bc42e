package projection

import (
	"bytes"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// The table grows many times, also between a record's writes and their rollback.
func TestRowsEqualAMap(t *testing.T) {
	type written struct {
		value    string
		revision uint64
	}
	random, rows, want := testkit.Rand(t, 1, 1), NewRows(nil, 1<<30), map[string]written{}
	for revision := uint64(1); revision <= 300; revision++ { // from the first record on, the store is not read
		rows.Begin(&kv.Update{Version: kv.Revision(revision)})
		own := map[string]written{}
		for range random.IntN(100) {
			key := fmt.Sprint("k.", random.IntN(10_000))
			was, ok := own[key]
			if !ok {
				was, ok = want[key]
			}
			if value, _, found, err := rows.Get([]byte(key)); err != nil || found != ok || string(value) != was.value {
				t.Fatalf("record %d: Get(%s) = %q, %t, %v; want %q, %t", revision, key, value, found, err, was.value, ok)
			}
			own[key] = written{strings.Repeat(fmt.Sprint(revision), random.IntN(20)), revision}
			rows.Write([]byte(key), []byte(own[key].value), "", true)
		}
		if revision%2 == 0 {
			rows.Rollback()
		} else {
			maps.Copy(want, own)
		}
	}
	updates, got := rows.AppendUpdates(nil), map[string]written{}
	for _, u := range updates {
		got[u.Key] = written{string(u.Value), u.Version.Seq()}
	}
	if len(updates) != len(want) || !maps.Equal(got, want) {
		t.Errorf("%d updates of %d keys differ from the %d rows that were written", len(updates), len(got), len(want))
	}
}

func TestRowsStayNearTheirLimit(t *testing.T) {
	for _, limit := range []int{1 << 20, 5 << 18, 3 << 19} {
		rows := NewRows(nil, limit)
		rows.Begin(&kv.Update{Version: kv.Revision(1)})
		for i := 0; !rows.Full(); i++ {
			if _, _, _, err := rows.Get(fmt.Append(nil, "k.", i)); err != nil {
				t.Fatal(err)
			}
		}
		if held := len(rows.cache.rows) * rowBytes; held > limit+limit/8 || rows.cache.n*rowBytes < limit*3/4 {
			t.Errorf("limit %d: full at %d rows in %d bytes", limit, rows.cache.n, held)
		}
	}
}

// anyRow is a store that has a large row at every key.
type anyRow struct{ store.Getter }

func (anyRow) Get(key []byte, v *store.Value) (bool, error) {
	v.Hold(store.AppendRecord(nil, &kv.Update{Value: bytes.Repeat(key, 1000), Version: kv.Revision(1)}), nil)
	return true, nil
}

func TestOneRecordReadsMoreThanTheCacheHolds(t *testing.T) {
	const limit = 100_000
	rows := NewRows(anyRow{}, limit)
	rows.Begin(&kv.Update{Version: kv.Revision(2)})
	for i := range 500 {
		key := fmt.Sprint("k", i)
		if value, _, ok, err := rows.Get([]byte(key)); !ok || string(value) != strings.Repeat("d"+key, 1000) {
			t.Fatalf("Get(%s) = %.20q, %v, %v", key, value, ok, err)
		}
	}
	if rows.cache.bytes > limit+limit/8 {
		t.Errorf("the cache holds %d bytes", rows.cache.bytes)
	}
}
