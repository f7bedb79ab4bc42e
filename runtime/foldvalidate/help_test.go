package foldvalidate_test

import (
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func openStore(t testing.TB) runtime.Store {
	t.Helper()
	s, err := logstore.Open(filepath.Join(t.TempDir(), "fold.log"), logstore.Options{Durability: logstore.None})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}
