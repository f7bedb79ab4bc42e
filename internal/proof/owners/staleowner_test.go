package owners

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// deposedLog loses the replies to puts, and its reads come from a deposed leader that has no rows.
type deposedLog struct{ *kvtest.Log }

func (l deposedLog) Put(ctx context.Context, key string, value []byte, o kv.PutOptions) (kv.Version, error) {
	_, err := l.Log.Put(ctx, key, value, o)
	return kv.Version{}, errors.Join(err, kv.ErrOutcomeUnknown)
}

func (deposedLog) Entry(context.Context, string) (kv.Entry, error) {
	return kv.Entry{}, kv.ErrKeyNotFound
}

func (l deposedLog) ConfirmEntry(ctx context.Context, key string, _ kv.Entry, _ bucket.Span) (kv.Entry, error) {
	return bucket.CurrentEntry(ctx, l.Log, key)
}

func TestADeleteIsNotLeftOutBecauseOfAStaleRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := newLog("tunnels")
		n := startNode(t, deposedLog{log})
		s := testkit.Value(n.StartSession(ttl, func(context.Context, *runtime.Session) error { return nil }))
		w, row := ownedv1fold.NewTunnelWriter(n.bucket, s), tunnel("a", 0)
		if _, err := w.Put(t.Context(), row); !errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Fatalf("error %v, want an unknown outcome", err)
		}
		rev := testkit.Value(w.DeleteRev(t.Context(), ownedv1fold.TunnelKey{ID: row.Id}))
		if e := testkit.Value(log.Entry(t.Context(), rev.KeyString())); !e.IsTombstone() {
			t.Errorf("the key's last message is %v, want a delete", e.Op)
		}
	})
}
