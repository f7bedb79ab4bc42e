package sessions

import (
	"context"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// repeats reports whether ctx is that of a running call of register, and the session has the row already.
func (s *Session) repeats(ctx context.Context, key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.callOf(ctx) != nil && s.rows[key].state == rowOwned
}

// equals reports whether writing o over u would change only the version. A write with a TTL renews the row.
func (o *Op) equals(u *kv.Update) bool {
	if o.Put.TTL != 0 || u.TTL != 0 {
		return false
	}
	return o.Session.tables.SameRow(u, &kv.Update{Key: o.Key, Value: o.Value, ContentType: o.Put.ContentType, Op: kv.OpPut})
}

// keeps reports whether a create need not be sent.
//
// A new version would make a delete in flight fail, so there must be none. A cleaner sends none while the session is held, and
// a row that the session has tried to delete is not rowOwned.
func (st *step) keeps() bool {
	if !st.unchanged {
		return false
	}
	s := st.Session
	if watched := s.tables.watched.Load(); watched == nil || watched.Mirror { // the read may be behind the origin
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.rows[st.Key]
	return r.state == rowOwned && r.seen == st.send.At && s.writing[st.Key] == 1 && s.Context().Err() == nil
}

// keepSteps completes a write that changes nothing. It sets Kept in ops, and returns the latest of those versions.
func keepSteps(ctx context.Context, ops []Op, steps []step, store func(context.Context, []kv.BatchOp) (kv.Version, error)) (last kv.Version, err error) {
	if _, err := store(ctx, nil); err != nil { // a batch may have a condition of its own
		return last, err
	}
	for i, st := range steps {
		if st.leftOut {
			st.Session.forget(st.Key, st.wrote)
			continue
		}
		ops[i].Kept = st.send.At
		st.Session.record(ctx, &st.Op, time.Now(), st.send.At)
		last = kv.Revision(max(last.Seq(), st.send.At.Seq()))
	}
	return last, nil
}
