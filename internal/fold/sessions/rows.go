package sessions

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/runtime/kv"
)

// staleReadPause is the wait after a read that was behind a conflict.
const staleReadPause = 50 * time.Millisecond

// rowState is what a session knows about a key.
type rowState uint8

const (
	// rowUnsure may be the session's. Close deletes it if so, but it is not checked.
	rowUnsure rowState = iota
	// rowOwned has the current ID.
	rowOwned
	// rowTaken was overwritten by another owner.
	rowTaken
	// rowWanted is another's, and the last call of register tried to create it.
	rowWanted
	// rowHeld has the current ID, and belongs to a Name. It is not checked.
	rowHeld
)

// row is a session's record of a key. It is comparable, so that a check can tell whether it has changed meanwhile.
type row struct {
	state rowState
	// wrote is the version of the session's last acknowledged write.
	wrote kv.Version
	// seen is the last version that the session knows of, since seenAt.
	seen   kv.Version
	seenAt time.Time
	// expires is the earliest time at which its TTL can remove it, or zero.
	expires time.Time
	// created is true if the session got it with a create, and so relies on being its only owner.
	created bool
	// by is the call of register that wrote it last, and during the one that was running at the last write. Both may be nil.
	by, during *call
}

func (s *Session) countRows() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.rows {
		if r.state == rowOwned || r.state == rowHeld {
			n++
		}
	}
	return n
}

// beginWrite keeps the checks away from the key until done is called. They would take the session's own delete for a loss.
func (s *Session) beginWrite(key string) (done func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writing[key]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.writing[key]--
		if s.writing[key] == 0 {
			delete(s.writing, key)
		}
	}
}

// record records an operation that was stored at version at, or may have been if that is unknown.
func (s *Session) record(ctx context.Context, op *Op, sent time.Time, at kv.Version) {
	if op.Kind == kv.BatchDelete {
		if at.IsUnknown() {
			s.giveUp(op.Key)
		} else {
			s.forget(op.Key, at)
		}
		return
	}
	owner := s.tables.OwnerOf(&kv.Update{Key: op.Key, Value: op.Value, ContentType: op.Put.ContentType, Op: kv.OpPut})
	expires := op.expiry(sent)
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.rows[op.Key]
	switch {
	case at.IsUnknown():
		if r.state == rowWanted {
			r.state = rowUnsure
		}
		if !expires.IsZero() && (r.expires.IsZero() || expires.Before(r.expires)) {
			r.expires = expires
		}
	case at.Seq() < r.wrote.Seq():
	case owner != s.currentID():
		r = row{wrote: at}
	case r.state == rowHeld:
		r.wrote = at
	default:
		r.state, r.wrote, r.seen, r.seenAt, r.expires, r.during = rowOwned, at, at, time.Now(), expires, s.call
		r.created = r.created || op.creates()
		if r.created {
			s.hold.setExpiry(op.Key, expires)
		}
		if c := s.callOf(ctx); c != nil {
			r.by = c
		}
	}
	s.rows[op.Key] = r
	if owner != s.currentID() {
		signal(s.again) // it may have overwritten what register wrote
	}
}

// giveUp stops the checks of a row that the session tries to delete.
func (s *Session) giveUp(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r, ok := s.rows[key]; ok {
		s.rows[key] = row{wrote: r.wrote}
		s.hold.setExpiry(key, time.Time{})
	}
}

// forget drops the row unless the session has written it after version at.
func (s *Session) forget(key string, at kv.Version) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rows[key].wrote.Seq() <= at.Seq() {
		s.drop(key)
		s.hold.setExpiry(key, time.Time{})
	}
}

// drop removes the record of a row that has left the bucket. The caller must hold mu.
func (s *Session) drop(key string) {
	delete(s.rows, key)
	s.tables.revivals.possible.Store(true)
}

// lastWrite returns the version of the session's last write of the key. usable is false if there is none, or if another
// owner's row may have that revision in a changed log.
func (s *Session) lastWrite(key string) (wrote kv.Version, usable bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	wrote = s.rows[key].wrote
	return wrote, !wrote.IsUnknown() && s.sameLog()
}

// Release deletes the row if the session owns it. It returns a version at which the session does not. For a purge,
// see mayDelete.
func (s *Session) Release(ctx context.Context, key string, purge bool) (kv.Version, error) {
	defer s.beginWrite(key)()
	s.giveUp(key)
	wrote, usable := s.lastWrite(key)
	var at kv.Version
	if usable {
		at = wrote
	}
	for {
		if !at.IsUnknown() {
			deleted, err := s.tables.Delete(ctx, key, kv.DeleteOptions{At: at, Purge: purge})
			if err == nil {
				s.forget(key, deleted)
			}
			if !errors.Is(err, kv.ErrConflict) {
				return deleted, err
			}
		}
		e, err := s.readOwner(ctx, key)
		if err != nil {
			return kv.Version{}, err
		}
		s.noteOwnerless(key, &e.Update)
		switch may, refusal := s.mayDelete(key, &e.Update, purge); {
		case !may:
			s.forget(key, wrote)
			return e.Version, refusal
		case e.Version.Seq() <= at.Seq() && !elect.Sleep(ctx, staleReadPause):
			return kv.Version{}, ctx.Err()
		}
		at = e.Version
	}
}

// readOwner is read for a write that depends on the row's owner. Unless the row is the session's, that write may be
// left out or refused, so the read is confirmed.
func (s *Session) readOwner(ctx context.Context, key string) (kv.Entry, error) {
	began := time.Now()
	e, err := read(ctx, s.tables.Bucket, key)
	if err != nil || e.Op == kv.OpPut && s.owns(&e.Update) {
		return e, err
	}
	return bucket.ConfirmEntry(ctx, s.tables.Bucket, key, e, bucket.Since(began))
}

// noteOwnerless warns if a delete finds that a row which the session has written has no session now. The delete may come before
// the check that would find that.
func (s *Session) noteOwnerless(key string, last *kv.Update) {
	if _, wrote := s.lastWrite(key); wrote && last.Op == kv.OpPut && !IsSession(s.tables.OwnerOf(last)) {
		s.warnOwnerless(key)
	}
}

// owns reports whether u is a row with any ID of the session.
func (s *Session) owns(u *kv.Update) bool {
	owner := s.tables.OwnerOf(u)
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.ids, owner)
}
