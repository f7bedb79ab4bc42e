package rowcodec

import (
	"errors"
	"path/filepath"
	"sync"
	"testing"

	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// TestTwoCountsAtOnce: the second one scans for itself, and what the first one began to keep stays right.
func TestTwoCountsAtOnce(t *testing.T) {
	s, err := logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{Durability: logstore.None})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close() }()
	c := RowCounter{Commits: &sync.Mutex{}, Allowed: func() bool { return true }, Table: "x.v1.X"}
	three := func(store.Getter) (uint64, error) { return 3, nil }
	within := func(store.Getter) (uint64, error) {
		if n, err := c.Get(s, three); n != 3 || err != nil {
			t.Errorf("the second: %d, %v", n, err)
		}
		return 3, nil
	}
	if n, err := c.Get(s, within); n != 3 || err != nil {
		t.Errorf("the first: %d, %v", n, err)
	}
	never := func(store.Getter) (uint64, error) { return 0, errors.New("scanned again") }
	if n, err := c.Get(s, never); n != 3 || err != nil {
		t.Errorf("kept: %d, %v", n, err)
	}
}
