package foldtest

import (
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/runtime/kv"
)

// PutRaw writes a key and a value to db's bucket as another NATS client would, without any check. It returns once db
// has applied or rejected the value, and fails the test on an error. A generated key's String method gives its key.
func PutRaw[T any](t testing.TB, db *fold.DB[T], key string, value []byte) {
	t.Helper()
	putRaw(t, db.Node, key, value)
}

func putRaw(t testing.TB, n *fold.Node, key string, value []byte) {
	t.Helper()
	bucket, ok := core.Follower(n).Log().(kv.Writer)
	if !ok {
		t.Fatalf("put %s: the DB follows no bucket", key)
	}

	if _, err := bucket.Put(t.Context(), key, value, kv.PutOptions{}); err != nil {
		t.Fatalf("put %s: %v", key, err)
	}
	if err := n.Sync(t.Context()); err != nil {
		t.Fatalf("put %s: %v", key, err)
	}
}
