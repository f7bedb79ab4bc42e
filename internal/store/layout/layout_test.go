package layout_test

import (
	"errors"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// storeWith returns a store at a cursor with some meta records.
func storeWith(t *testing.T, cursor kv.Cursor, meta map[string]string) store.Store {
	t.Helper()
	s, err := logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	var b store.Batch
	for name, value := range meta {
		b.Ops = append(b.Ops, store.Op{Key: store.MetaKey(name), Value: []byte(value)})
	}
	if err := s.Apply(t.Context(), &b, cursor); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestFactsFollowTheRecords(t *testing.T) {
	at := kv.CursorAt(7)
	for _, c := range []struct {
		record, value string
		want          layout.Facts
	}{
		{"bucket", "b", layout.Facts{Settled: 7, Bucket: "b"}},
		{"loading", "9", layout.Facts{Settled: 7, Loading: true, LoadTo: 9}},
		{"settled", "5", layout.Facts{Settled: 5}},
		{"settled", "8", layout.Facts{Settled: 7}},
		{"unmarked", "3", layout.Facts{Settled: 7, UnmarkedTo: 3}},
		{"mirror", "1", layout.Facts{Settled: 7, Mirror: true}},
		{"transient", "7", layout.Facts{Settled: 7, Transient: true}},
		{"transient", "6", layout.Facts{Settled: 7}},
	} {
		c.want.Cursor = at
		got, err := layout.FactsOf(storeWith(t, at, map[string]string{c.record: c.value}))
		if err != nil || !reflect.DeepEqual(got, c.want) || got.Loaded() == c.want.Loading {
			t.Errorf("%s=%s: got %+v and %v, want %+v", c.record, c.value, got, err, c.want)
		}
	}
	if _, err := layout.FactsOf(storeWith(t, at, map[string]string{"settled": "x"})); !errors.Is(err, store.ErrCorrupt) {
		t.Errorf("a record that does not parse gives %v", err)
	}
}

func TestACopyOfAnEmptyLogIsLoaded(t *testing.T) {
	s := storeWith(t, kv.Cursor{}, nil)
	for _, loaded := range []bool{true, false} {
		layout.SaveEmpty(s, nil, loaded)
		if c, err := layout.CopyOf(s, nil); err != nil || c.Loaded != loaded {
			t.Errorf("got %+v and %v, want Loaded to be %v", c, err, loaded)
		}
	}
}

func TestCopiedFilesHaveNames(t *testing.T) {
	if names := (layout.Copied | layout.CopiedIfDamaged).Names(); slices.Contains(names, "") {
		t.Errorf("a row with a pattern can't be copied: %q", names)
	}
}

func TestTheUsersFilesAreLeftAlone(t *testing.T) {
	for _, name := range []string{"notes.txt", "app.log", "1.log", "000001.log.gz", "my-journal", "origin.bak"} {
		if h, known := layout.HandlingOf(name); h != 0 || known {
			t.Errorf("%s counts as a file of the store", name)
		}
	}
}
