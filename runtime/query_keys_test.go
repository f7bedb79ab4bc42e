package runtime_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// describeLists returns all that a table's lists yield. It overwrites the bytes fields of a message before it reads
// the row's key.
func describeLists[K runtime.Key, V proto.Message](t *testing.T, table *runtime.Table[K, V]) (lines []string) {
	var next string
	for i, opts := range [][]runtime.ReadOption{
		nil, {runtime.Reverse()}, {runtime.KeysOnly()}, {runtime.Page("", &next), runtime.Limit(2)},
	} {
		var all runtime.Bound[K]
		for _, row := range rig.Collect(t, table.Range(testkit.Context(t), all, all, opts...)) {
			value := prototext.Format(row.Value)
			row.Value.ProtoReflect().Range(func(fd protoreflect.FieldDescriptor, v protoreflect.Value) bool {
				if fd.Kind() == protoreflect.BytesKind {
					clear(v.Bytes())
				}
				return true
			})
			lines = append(lines, fmt.Sprintf("%d: %#v %s %v %v %v", i, row.Key, value, row.Rev, row.Time, row.Stale))
		}
	}
	return append(lines, next)
}

// compareLists checks that a table has so many rows, and lists them alike if it parses each key.
func compareLists[K runtime.Key, V proto.Message](t *testing.T, f rig.CodecFold[K, V], rows int, takesKeys bool) {
	t.Helper()
	f.UpToDate(t)
	got := describeLists(t, f.Table)
	if took := runtime.ParseListedKeys(f.Table); took != takesKeys {
		t.Errorf("takes keys from messages: %v, want %v", took, takesKeys)
	}
	want := describeLists(t, f.Table)
	if !slices.Equal(got, want) || len(want) != 3*rows+min(rows, 2)+1 {
		t.Errorf("got\n%s\nwant %d rows as in\n%s", strings.Join(got, "\n"), rows, strings.Join(want, "\n"))
	}
}

// compareAmongBadRows writes four rows and spoils the last two. Beside each it puts its value under keys that it does
// not have.
func compareAmongBadRows[K runtime.Key, V proto.Message](t *testing.T, d *runtime.Desc[K, V], rows int, takesKeys bool,
	row func(i int) (K, []byte)) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := rig.NewLog()
		f := rig.StartCodecOn(t, log, rig.OpenStore(t, b, t.TempDir()), d, runtime.Options{})
		var keys []string
		for i := range 4 {
			k, value := row(i)
			key, err := k.AppendKey(nil)
			testkit.Must(t, err)
			keys = append(keys, string(key))
			for _, suffix := range []string{"", ".meta=", "=", "=41"} { // =41 is a needless escape
				log.Set(string(key)+suffix, string(value))
			}
		}
		f.UpToDate(t)
		log.Set(keys[2], "\xff")
		_, other := row(0)
		if takesKeys {
			log.Set(keys[3], string(other))
		}
		compareLists(t, f, rows, takesKeys)
	})
}

func TestListsAreTheSameWithKeysFromMessages(t *testing.T) {
	t.Run("strings", func(t *testing.T) {
		compareAmongBadRows(t, ft.RouteDesc, 4, true, func(i int) (ft.RouteKey, []byte) {
			domain := strings.Repeat("é.", 20*i) + "example"
			return rig.RouteKey("a b", domain), wireOf(t, rig.Route("a b", domain, "n"))
		})
	})
	t.Run("bytes", func(t *testing.T) {
		log := rig.NewLog()
		m := &foldtestv1.Halted{Id: []byte{1, 0, '.'}, Text: "text"}
		rig.Set(t, log, ft.HaltedKey{ID: string(m.Id)}.String(), m)
		compareLists(t, rig.StartCodec(t, log, ft.HaltedDesc, runtime.Options{}), 1, true)
	})
	t.Run("rejected rows are dropped", func(t *testing.T) {
		compareAmongBadRows(t, ft.DroppedDesc, 2, true, func(i int) (ft.DroppedKey, []byte) {
			return ft.DroppedKey{ID: uint32(i)}, wireOf(t, &foldtestv1.Dropped{Id: uint32(i)})
		})
	})
	t.Run("a tail", func(t *testing.T) {
		compareAmongBadRows(t, ft.DocDesc, 4, true, func(i int) (ft.DocKey, []byte) {
			path := strings.Repeat("a/", i) + "b.txt"
			return ft.DocKey{Path: path}, wireOf(t, &foldtestv1.Doc{Path: path})
		})
	})
	t.Run("JSON", func(t *testing.T) {
		compareAmongBadRows(t, codecv1fold.JsonDesc, 4, true, func(i int) (codecv1fold.JsonKey, []byte) {
			return codecv1fold.JsonKey{ID: "a", N: int64(i - 2)}, fmt.Appendf(nil, `{"id": "a", "n": %d}`, i-2)
		})
	})
	t.Run("fields are filled from the key", func(t *testing.T) {
		compareAmongBadRows(t, ft.SessionDesc, 4, false, func(i int) (ft.SessionKey, []byte) {
			return ft.SessionKey{Region: "eu", ID: int64(i)}, wireOf(t, &foldtestv1.Session{Region: "us", Id: 9})
		})
	})
	t.Run("a variable is only in the key", func(t *testing.T) {
		compareAmongBadRows(t, codecv1fold.RawTextDesc, 4, false, func(i int) (codecv1fold.RawTextKey, []byte) {
			return codecv1fold.RawTextKey{Name: fmt.Sprint(i)}, []byte("text")
		})
	})
}

// The value of a RouteMeta decodes as a Route, and its key is among those of the routes.
func TestListLeavesOutTheRowsOfAnotherTable(t *testing.T) {
	log := rig.NewLog()
	rig.SetRoute(t, log, rig.Route("t", "a", "n"))
	rig.Set(t, log, "route.t.b.meta", &foldtestv1.RouteMeta{Tenant: "t", Domain: "b"})
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), rig.StartOptions{})
	tb.CaughtUp(t, log)
	rows := rig.Collect(t, tb.Routes.List(testkit.Context(t), ft.RouteAll()))
	if len(rows) != 1 || rows[0].Key.Domain != "a" {
		t.Errorf("%v, want only the route a", rows)
	}
}

// Without a table in the first release, the store has values that nothing has compared with their keys. With one that
// fills the key's fields, it has accepted such values.
func TestListsAreTheSameAfterTheSchemaChanges(t *testing.T) {
	checks := rig.ItemOf(t, "checks", fmt.Sprintf(rig.ItemTable, ""))
	fills := rig.ItemOf(t, "fills", fmt.Sprintf(rig.ItemTable, "bind: BIND_FILL"))
	for name, first := range map[string]func(*testing.T, *kvtest.Log, string){
		"no table": func(t *testing.T, log *kvtest.Log, dir string) { storeWith(t, log, dir, ft.RouteDesc) },
		"fills":    func(t *testing.T, log *kvtest.Log, dir string) { storeWith(t, log, dir, fills.Desc()) },
	} {
		t.Run(name, func(t *testing.T) {
			log, dir := rig.NewLog(), t.TempDir()
			log.Set("item.a", rig.ItemProto("a", 1, "", 0))
			log.Set("item.b", rig.ItemProto("other", 2, "", 0))
			first(t, log, dir)
			s := rig.OpenStore(t, rig.Backends[0], dir)
			compareLists(t, rig.StartCodecOn(t, log, s, checks.Desc(), runtime.Options{}), 1, true)
		})
	}
}

func storeWith[K runtime.Key, V proto.Message](t *testing.T, log *kvtest.Log, dir string, d *runtime.Desc[K, V]) {
	f := rig.StartCodecOn(t, log, rig.OpenStore(t, rig.Backends[0], dir), d, runtime.Options{})
	f.UpToDate(t)
	testkit.Must(t, f.Fold.Close())
}

// The fields of a message can share one allocation, so a key that is one of them would keep the secret alive.
func TestAListedKeyIsNoPartOfAMessageWithSecrets(t *testing.T) {
	text := strings.Replace(fmt.Sprintf(rig.ItemTable, ""), "text = 3", "text = 3 [debug_redact = true]", 1)
	log := rig.NewLog()
	log.Set("item.name", rig.ItemProto("name", 1, "secret", 0))
	f := rig.StartCodec(t, log, rig.ItemOf(t, "secret", text).Desc(), runtime.Options{})
	f.UpToDate(t)
	var all runtime.Bound[rig.ItemKey]
	row := rig.Collect(t, f.Range(testkit.Context(t), all, all))[0]
	if unsafe.StringData(row.Key.ID) == unsafe.StringData(row.Value.Get("id").String()) {
		t.Error("the key shares its memory with the message")
	}
}
