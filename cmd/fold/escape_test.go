package main

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestControlCharactersAreEscaped(t *testing.T) {
	const key = "größe\x1b[31m\r\x7f\u009b\u202e\nforged"
	dir := t.TempDir()
	s, err := logstore.Open(dir, logstore.Options{})
	testkit.Must(t, err)
	testkit.Must(t, s.Apply(testkit.Context(t), &store.Batch{
		Updates: []kv.Update{{Key: key, Op: kv.OpPut, Version: kv.Revision(1)}},
		Ops:     []store.Op{{Key: store.MetaKey(store.MetaBucket), Value: []byte(key + "\x9b")}},
	}, kv.CursorAt(1)))
	testkit.Must(t, s.Close())
	for _, args := range [][]string{{"inspect", dir}, {"inspect", dir, "--json"}, {"diff", dir, slipstreamArtifact}, {"inspect", "größe\x1b"}} {
		r := run(t, nil, args...)
		if text := r.out + r.err; strings.ContainsAny(text, "\x1b\r\x7f\u009b\u202e") || strings.Contains(text, "\x9b") ||
			strings.Contains(text, "\nforged") || !strings.Contains(text, "größe") {
			t.Errorf("%q prints %q", args, text)
		}
	}
	if got := read[storeFacts](t, run(t, nil, "inspect", dir, "--json")); got.Counts[key] != 1 {
		t.Errorf("the key is changed in JSON: %v", got.Counts)
	}
}
