package kvtest

import (
	"context"

	"github.com/typedfold/fold/internal/fold/trim"
	"github.com/typedfold/fold/runtime/protocol"
)

// Trimmer is for the cleaners of sessions, which remove delete markers with it.
func (l *Log) Trimmer() trim.Log { return trimmer{l} }

type trimmer struct{ l *Log }

func (t trimmer) State(ctx context.Context) (trim.Bucket, error) {
	info, err := t.l.Info(ctx)
	return trim.Bucket{Nodes: info.Consumers, Last: info.Last, Evicts: info.Retention.EvictsCurrentValues, Sealed: !info.Markers.Purge}, err
}

func (t trimmer) Remove(_ context.Context, key string, seen trim.Message) error {
	t.l.mu.Lock()
	defer t.l.mu.Unlock()
	if len(t.l.byKey[key]) == 0 {
		return nil
	}
	if _, ok := trim.Below(seen, trim.MessageOf(&t.l.lastOf(key).update)); ok {
		t.l.dropKey(key)
		t.l.wake()
	}
	return nil
}

func (t trimmer) Mark(_ context.Context, key string) error {
	t.l.mu.Lock()
	defer t.l.mu.Unlock()
	if len(t.l.byKey[key]) == 0 {
		t.l.write(key, nil, header{op: protocol.KVOperationDel})
	}
	return nil
}

// IsFull returns false, since a Log at its limit discards old messages.
func (trimmer) IsFull(error) bool { return false }
