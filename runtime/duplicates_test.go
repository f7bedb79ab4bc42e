package runtime_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

const duplicateWarning = "duplicates in a unique index"

// indexScans counts the scans of a store's indexes.
type indexScans struct {
	store.Store
	n atomic.Int32
}

func (s *indexScans) Iter(o store.IterOptions) (store.Iterator, error) {
	if len(o.Lower) > 0 && o.Lower[0] == byte(store.SpaceIndex) {
		s.n.Add(1)
	}
	return s.Store.Iter(o)
}

// uniqueItems is a fold of items whose text should be unique. It needs the clock of synctest.
type uniqueItems struct {
	t      *testing.T
	bucket *kvtest.Log
	dir    string
	schema string
	logged testkit.Log
	scans  *indexScans
	fold   *runtime.Fold
}

func newUniqueItems(t *testing.T) *uniqueItems {
	const indexes = `index: {name: "by_text" fields: "text" unique: true} index: {name: "by_n" fields: "n"}`
	return &uniqueItems{t: t, bucket: rig.NewLog(), dir: t.TempDir(), schema: fmt.Sprintf(rig.ItemTable, indexes)}
}

func (u *uniqueItems) start(opts ...runtime.TableOption) {
	u.scans = &indexScans{Store: rig.OpenStore(u.t, rig.Backends[0], u.dir)}
	b := runtime.NewBuilder(u.bucket, u.scans, runtime.Options{Logger: slog.New(slog.NewTextHandler(&u.logged, nil))})
	testkit.Value(rig.ItemOf(u.t, "unique", u.schema).Register(b, opts...))
	f := testkit.Value(b.Start(testkit.Context(u.t)))
	u.t.Cleanup(func() { testkit.Must(u.t, f.Close()) })
	u.fold = f
}

func (u *uniqueItems) put(id, text string) { u.bucket.Set("item."+id, rig.ItemProto(id, 0, text, 0)) }

// want checks the status, and the number of warnings so far, once a search is due.
func (u *uniqueItems) want(duplicates string, warnings int) {
	u.t.Helper()
	time.Sleep(2 * time.Second)
	s := u.fold.Status()
	if got := fmt.Sprint(s.Duplicates); got != duplicates || s.Ready() != nil {
		u.t.Errorf("duplicates %s, want %s; ready: %v", got, duplicates, s.Ready())
	}
	if got := strings.Count(u.logged.String(), duplicateWarning); got != warnings {
		u.t.Errorf("%d warnings, want %d:\n%s", got, warnings, &u.logged)
	}
	told := fmt.Sprint(&u.logged, s.Conditions(time.Now()), string(testkit.Value(json.Marshal(s))))
	if strings.Contains(told, "hush") || strings.Contains(told, "by_text of table Item") != (duplicates != "[]") {
		u.t.Errorf("the node shows the value, or its condition is wrong: %s", told)
	}
}

func TestADuplicateIsReportedUntilItEnds(t *testing.T) {
	for _, opts := range [][]runtime.TableOption{nil, {runtime.Resident()}} {
		synctest.Test(t, func(t *testing.T) {
			u := newUniqueItems(t)
			u.start(opts...)
			u.put("a", "hush")
			u.put("b", "hushed")
			u.want("[]", 0)
			u.put("b", "hush")
			u.put("c", "hush")
			u.want("[{Item by_text 1 [item.a item.b item.c]}]", 1)

			testkit.Must(t, u.fold.Close())
			u.start(opts...)
			u.want("[{Item by_text 1 [item.a item.b item.c]}]", 2)
			time.Sleep(time.Hour)
			u.put("a", "other")
			u.want("[{Item by_text 1 [item.b item.c]}]", 2)
			u.bucket.Remove("item.c")
			u.want("[]", 2)
		})
	}
}

func TestAValueThatMovesIsNoDuplicate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUniqueItems(t)
		u.start(runtime.Resident())
		for i := range 50 {
			from, to := fmt.Sprint(i), fmt.Sprint(i+1)
			testkit.Value(u.bucket.WriteBatch(t.Context(), kv.Batch{Ops: []kv.BatchOp{
				{Kind: kv.BatchPut, Key: "item." + to, Value: []byte(rig.ItemProto(to, 0, "hush", 0))},
				{Kind: kv.BatchPut, Key: "item." + from, Value: []byte(rig.ItemProto(from, 0, from, 0))},
			}}))
			time.Sleep(100 * time.Millisecond)
		}
		u.want("[]", 0)
		u.put("copy", "hush")
		u.want("[{Item by_text 1 [item.50 item.copy]}]", 1)
	})
}

func TestManyDuplicatesMakeOneShortReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUniqueItems(t)
		for i := range 1000 {
			u.put(fmt.Sprint(i), fmt.Sprint("hush", i%100))
		}
		u.start()
		u.want("[{Item by_text 100 [item.0 item.100 item.200 item.300]}]", 1)
		u.put("a", "later")
		u.put("b", "later")
		u.want("[{Item by_text 101 [item.0 item.100 item.200 item.300]}]", 1)
	})
}

func TestKeysOfADuplicateHideItsValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // a key repeats the value
		u := newUniqueItems(t)
		for _, id := range []string{"a", "hush", "oldhush"} {
			u.put(id, "hush")
		}
		u.start()
		u.want("[{Item by_text 1 [item.a item.* item.*]}]", 1)
	})
	synctest.Test(t, func(t *testing.T) { // a key's field is indexed, and has another encoding there
		u := newUniqueItems(t)
		u.schema = `
			message Item {
				option (fold.v1.table) = {
					key: "item.{id}.{kind}"
					part: {name: "kind" enc: ENCODING_ENUM_NAME}
					index: {name: "by_text" fields: "kind" unique: true}
				};
				string id = 1;
				Kind kind = 4;
			}
			enum Kind { none = 0; hush = 1; }`
		u.bucket.Set("item.a.hush", rig.ItemProto("a", 0, "", 1))
		u.bucket.Set("item.b.hush", rig.ItemProto("b", 0, "", 1))
		u.start()
		u.want("[{Item by_text 1 [item.a.* item.b.*]}]", 1)
	})
}

func TestKeysOfADuplicateShowItsTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUniqueItems(t)
		u.schema = `
			message Item {
				option (fold.v1.table) = {
					key: "item.{tenant}.{n}"
					part: {name: "n" enc: ENCODING_DECIMAL}
					index: {name: "by_text" fields: "tenant" fields: "text" unique: true}
				};
				string tenant = 1;
				int32 n = 2;
				string text = 3;
			}`
		u.bucket.Set("item.acme.1", rig.ItemProto("acme", 1, "hush", 0))
		u.bucket.Set("item.acme.2", rig.ItemProto("acme", 2, "hush", 0))
		u.start()
		u.want("[{Item by_text 1 [item.acme.1 item.acme.2]}]", 1)
	})
}

func TestOnlyChangedValuesStartASearchForDuplicates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUniqueItems(t)
		u.put("a", "hush")
		u.start()
		u.want("[]", 0)
		u.scans.n.Store(0)
		u.bucket.Set("item.a", rig.ItemProto("a", 7, "hush", 0))
		u.bucket.LoseWatches()
		time.Sleep(time.Hour)
		if n := u.scans.n.Load(); n != 0 {
			t.Errorf("%d scans after a change of another field, and a new watch", n)
		}
		for i := range 10 {
			u.put("a", fmt.Sprint(i))
			time.Sleep(50 * time.Millisecond)
		}
		time.Sleep(time.Hour)
		if n := u.scans.n.Load(); n != 1 {
			t.Errorf("%d scans after ten new values within a second", n)
		}
	})
}
