package kvtest

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/runtime/protocol"
)

// Trimmer is for the cleaners of sessions, which remove delete markers with it.
func (l *Log) Trimmer() trim.Log { return trimmer{l} }

type trimmer struct{ l *Log }

func (t trimmer) State(ctx context.Context) (trim.Bucket, error) { return t.LocalState(ctx) }

func (t trimmer) LocalState(ctx context.Context) (trim.Bucket, error) {
	info, err := t.l.Info(ctx)
	state := trim.Bucket{Last: info.Last, Size: trim.Size{Messages: info.Messages}, Evicts: info.Retention.EvictsCurrentValues, Sealed: !info.Markers.Purge}
	t.l.mu.Lock()
	defer t.l.mu.Unlock()
	state.Early, state.EarlyAge = t.recorded()
	return state, err
}

// recorded returns the log's record and its age. The caller must hold mu.
func (t trimmer) recorded() (trim.Record, time.Duration) {
	if len(t.l.byKey[trim.RecordKey]) == 0 {
		return trim.Record{}, 0
	}
	u := &t.l.lastOf(trim.RecordKey).update
	return trim.ParseRecord(u.Value, u.Version.Seq()), t.l.now().Sub(u.Time())
}

func (t trimmer) Record(_ context.Context, r trim.Record) error {
	t.l.mu.Lock()
	defer t.l.mu.Unlock()
	if stored, _ := t.recorded(); stored.UpTo < r.UpTo {
		t.l.write(trim.RecordKey, r.Bytes(), header{op: protocol.KVOperationDel})
	}
	return nil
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
