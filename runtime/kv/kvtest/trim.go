package kvtest

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/runtime/protocol"
)

// Trimmer is for the cleaners of sessions, which remove delete markers with it.
func (l *Log) Trimmer() bucket.TrimLog { return trimmer{l} }

type trimmer struct{ l *Log }

func (t trimmer) State(ctx context.Context) (bucket.TrimState, error) { return t.LocalState(ctx) }

func (t trimmer) LocalState(ctx context.Context) (bucket.TrimState, error) {
	info, err := t.l.Info(ctx)
	state := bucket.TrimState{Last: info.Last, Size: bucket.Size{Messages: info.Messages}, Evicts: info.Retention.EvictsCurrentValues, Sealed: !info.Markers.Purge}
	t.l.mu.Lock()
	defer t.l.mu.Unlock()
	state.Early, state.EarlyAge = t.recorded()
	return state, err
}

// recorded returns the log's record and its age. The caller must hold mu.
func (t trimmer) recorded() (bucket.TrimRecord, time.Duration) {
	if len(t.l.byKey[bucket.TrimRecordKey]) == 0 {
		return bucket.TrimRecord{}, 0
	}
	u := &t.l.lastOf(bucket.TrimRecordKey).update
	return bucket.ParseTrimRecord(u.Value, u.Version.Seq()), t.l.now().Sub(u.Time())
}

func (t trimmer) Record(_ context.Context, r bucket.TrimRecord) error {
	t.l.mu.Lock()
	defer t.l.mu.Unlock()
	if stored, _ := t.recorded(); stored.UpTo < r.UpTo {
		t.l.write(bucket.TrimRecordKey, r.Bytes(), header{op: protocol.KVOperationDel})
	}
	return nil
}

func (t trimmer) Remove(_ context.Context, key string, seen bucket.Message) error {
	t.l.mu.Lock()
	defer t.l.mu.Unlock()
	if len(t.l.byKey[key]) == 0 {
		return nil
	}
	if _, ok := bucket.TrimBelow(seen, bucket.MessageOf(&t.l.lastOf(key).update)); ok {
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
