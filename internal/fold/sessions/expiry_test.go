package sessions

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestContextEndsBeforeACreatedRowExpires(t *testing.T) {
	const never = time.Minute
	create := kv.BatchOp{Kind: kv.BatchCreate, Put: kv.PutOptions{TTL: 10 * time.Second}}
	put := func(ttl time.Duration) kv.BatchOp { return kv.BatchOp{Kind: kv.BatchPut, Put: kv.PutOptions{TTL: ttl}} }
	for name, c := range map[string]struct {
		ops       []kv.BatchOp // a second apart
		secondErr error
		want      time.Duration
	}{
		"created":           {ops: []kv.BatchOp{create}, want: 9 * time.Second},
		"put":               {ops: []kv.BatchOp{put(time.Second)}, want: never},
		"renewed":           {ops: []kv.BatchOp{create, put(20 * time.Second)}, want: 19 * time.Second},
		"TTL removed":       {ops: []kv.BatchOp{create, put(0)}, want: never},
		"deleted":           {ops: []kv.BatchOp{create, {Kind: kv.BatchDelete, At: kv.Revision(1)}}, want: never},
		"perhaps renewed":   {[]kv.BatchOp{create, put(20 * time.Second)}, kv.ErrOutcomeUnknown, 9 * time.Second},
		"perhaps shortened": {[]kv.BatchOp{create, put(5 * time.Second)}, kv.ErrOutcomeUnknown, 5500 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, began := heldSession(t), time.Now()
			ctx, cancel := context.WithTimeout(s.Context(), never)
			defer cancel()
			for i, op := range c.ops {
				op.Key = "name"
				ops := []Op{{BatchOp: op, Session: s}}
				_, _ = Write(ctx, ops, func(context.Context, []kv.BatchOp) (kv.Version, error) {
					return kv.Revision(uint64(i + 1)), []error{nil, c.secondErr}[i]
				})
				time.Sleep(time.Second)
			}
			<-ctx.Done()
			if got := time.Since(began); got != c.want || s.Context().Err() != nil {
				t.Errorf("%s: it ended after %v, want %v; the next context has %v", name, got, c.want, s.Context().Err())
			}
		})
	}
}

func TestResumeIsSpreadByTheSizeOfTheFleet(t *testing.T) {
	s := heldSession(t)
	s.tables.sessions.Store(1)
	s.rows["name"] = row{state: rowOwned}
	for nodes, want := range map[int]time.Duration{1: 0, 10_001: time.Second, 1e6: maxRegisterPause} {
		s.tables.WatchOpened(kv.LogInfo{Consumers: nodes})
		if got := s.resumeSpread(t.Context()); got != want {
			t.Errorf("%d nodes: %v, want %v", nodes, got, want)
		}
	}
}

// heldSession returns a session without a bucket that is held for nine minutes.
func heldSession(t *testing.T) *Session {
	s, err := NewSession(&Tables{}, 10*time.Minute, nil)
	if err != nil {
		t.Fatal(err)
	}
	s.tables.OwnerOf = func(*kv.Update) string { return s.ID() }
	s.setBeginErr(nil)
	s.answer()
	s.hold.extend(receipt{sent: time.Now()})
	t.Cleanup(s.hold.close)
	return s
}
