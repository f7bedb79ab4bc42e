package fold

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/fold/owners"
	"github.com/typedfold/fold/runtime/kv"
)

// ErrSessionClosed is returned by a write in a [Session] that was closed. Nothing was written.
var ErrSessionClosed = owners.ErrClosed

// Session owns rows for as long as its process lives. It is safe for concurrent use.
//
// It is a [WriterOption]. In a table that has the option owner, such a writer sets that field of each row that it writes,
// and its Delete leaves a row alone that the session does not own. DeleteIn and a Delete with [At] don't check the owner.
type Session struct {
	s *owners.Session
	f *Fold
	// forget keeps the fold from closing it again.
	forget func()
}

// OpenSession starts a session with one heartbeat, however many rows it writes. If none arrives for ttl while NATS is
// available, another node deletes the rows. ttl is in whole seconds, from 3 s to 10 min. OpenSession waits for NATS until ctx
// ends; ctx bounds nothing else. Closing the fold closes the session.
//
// A process that was paused or cut off for longer finds its session ended. The Session then continues under a new ID, and
// calls restore, which should write the rows again, until that returns nil. It does the same once the fold has adopted a
// re-created or rewound bucket. restore may be nil.
//
// It returns an *UnsupportedError if no table has an owner, the bucket is fenced or evicts rows, the account has no room for
// its heartbeats, or another program's bucket has their name. It returns a *StoppedError if the fold has stopped, or stops
// while it waits for NATS.
func (f *Fold) OpenSession(ctx context.Context, ttl time.Duration, restore func(context.Context, *Session) error) (*Session, error) {
	s := &Session{f: f}
	if err := s.open(ctx, ttl, restore); err != nil {
		return nil, fmt.Errorf("open a session on bucket %q: %w", f.bucket, err)
	}
	return s, nil
}

func (s *Session) open(ctx context.Context, ttl time.Duration, restore func(context.Context, *Session) error) (err error) {
	f := s.f
	if _, err := f.coordinator("session"); err != nil {
		return err
	}
	if f.owned == nil {
		return &UnsupportedError{
			Op: "session", Setting: "owner", Detail: "no table has an owner",
			Advice: `add a string field to the table, and name it in its option: owner: "session"`,
		}
	}
	if f.follower.Stopped() { // a hook may open a session, since that does not wait for the fold
		return f.waitError(follower.ErrStopped)
	}
	ctx, release := f.whileFollowing(ctx)
	defer release()
	opened := make(chan struct{})
	defer close(opened)
	s.s, err = owners.Open(ctx, f.owned, ttl, func(ctx context.Context) error {
		if <-opened; restore == nil {
			return nil
		}
		err := restore(ctx, s)
		if err != nil && ctx.Err() == nil {
			f.sink.log.Warn("fold: restoring a session's rows failed; retrying", "err", withoutValue(err))
		}
		return err
	})
	if err != nil {
		return err
	}
	f.keepHeartbeats(f.owned.Bucket)
	closeSession := func() {
		<-opened
		ctx, cancel := context.WithTimeout(context.Background(), f.o.ShutdownTimeout/2) // leaves time to store the end
		defer cancel()
		if err := s.Close(ctx); err != nil {
			f.sink.log.Warn("fold: a session's rows stay until its TTL has passed", "err", err)
		}
	}
	if s.forget, err = f.closeWith(closeSession); err != nil {
		err = errors.Join(err, s.s.Close(ctx))
	}
	return err
}

// ID returns the value of the owner field in the rows that the session writes now.
func (s *Session) ID() string { return s.s.ID() }

// Close deletes the session's rows and ends it. After an error, a cleaner deletes those that are left. It ends the context of
// a running restore, and waits up to a second for it to return.
func (s *Session) Close(ctx context.Context) error {
	defer s.forget()
	if err := s.s.Close(ctx); err != nil {
		return fmt.Errorf("close session %s: %w", s.ID(), err)
	}
	return nil
}

func (s *Session) applyWriter(o *writerOptions) { o.session = s }

// coordinator returns the fold's bucket if it supports sessions and elections.
func (f *Fold) coordinator(op string) (owners.Bucket, error) {
	b, ok := f.source.(owners.Bucket)
	if !ok {
		return nil, &UnsupportedError{
			Op: op, Setting: "kv.Coordinator", Detail: "the fold does not follow a bucket that can have heartbeats",
			Advice: "to elect the writer of a stream, call Campaign of package client",
		}
	}
	return b, nil
}

// ownedTables returns the codecs of the tables that have an owner, without validators.
func (f *Fold) ownedTables() (all []*codec) {
	for _, t := range f.sink.tables {
		if t.Schema.Owner != nil {
			all = append(all, &codec{Table: t.Table, keyFuncs: t.keyFuncs})
		}
	}
	return all
}

// findOwned sets f.owned if a table has an owner.
func (f *Fold) findOwned() error {
	tables := f.ownedTables()
	b, ok := f.source.(owners.Bucket)
	if !ok || len(tables) == 0 {
		return nil
	}
	var prefixes, names []string
	for _, c := range tables {
		prefixes, names = append(prefixes, c.Schema.Prefix()), append(names, fmt.Sprint(c.Schema.Key(), " ", c.Schema.Owner.Number()))
	}
	scope, err := kv.Prefixes(prefixes...)
	if err != nil {
		return err
	}
	slices.Sort(names)
	id, fence := sha256.Sum256([]byte(strings.Join(names, "\n"))), new(fencing)
	f.owned = &owners.Tables{
		Bucket: b, Scope: scope, ID: fmt.Sprintf("%x", id[:6]), Log: f.sink.log, Health: &f.heartbeats,
		OwnerOf: func(u *kv.Update) string { return ownerOf(tables, u) },
		Delete: func(ctx context.Context, key string, o kv.DeleteOptions) (kv.Version, error) {
			return fence.delete(ctx, b, key, o)
		},
	}
	return nil
}

// reportLogChanges passes a change of the log on to the sessions, if a table has an owner.
func (f *Fold) reportLogChanges(e *follower.Events) {
	if f.owned == nil {
		return
	}
	repairStarted, watchOpened := e.RepairStarted, e.WatchOpened
	e.RepairStarted = func(reason error) {
		if errors.Is(reason, kv.ErrLogReplaced) || errors.Is(reason, kv.ErrLogRewound) {
			f.owned.LogChanged()
		}
		if repairStarted != nil {
			repairStarted(reason)
		}
	}
	e.WatchOpened = func(after kv.Cursor, info kv.LogInfo) {
		f.owned.WatchOpened()
		if watchOpened != nil {
			watchOpened(after, info)
		}
	}
}

// startCleaner offers this node as a cleaner of dead sessions' rows, if a table has an owner.
func (f *Fold) startCleaner() {
	if f.owned != nil {
		_ = f.OnClose(owners.Clean(f.owned)) // nobody can have closed the fold yet
	}
}

// ownerOf returns the owner field of u, or "" if u is not a put that one of the tables can decode.
func ownerOf(tables []*codec, u *kv.Update) string {
	for _, c := range tables {
		if u.Op == kv.OpPut && !kv.Reserved(u.Key) && c.Schema.Matches(u.Key) {
			if m, err := c.DecodeNew(u.Value, u.ContentType); err == nil {
				return m.ProtoReflect().Get(c.Schema.Owner).String()
			}
		}
	}
	return ""
}

// session returns the writer's session, or nil if it has none or its table has no owner.
func (w *writer) session() *Session {
	if w.o.session == nil {
		return nil
	}
	if c, err := w.desc.compile(); err != nil || c.Schema.Owner == nil {
		return nil
	}
	return w.o.session
}

// check returns an error if the session, which may be nil, is not one of the writer's bucket and table.
func (s *Session) check(w *writer, c *codec) error {
	switch {
	case s == nil:
	case w.bucket.Name() != s.f.bucket:
		return fmt.Errorf("write %s to bucket %q: the session is one of bucket %q", c.Name, w.bucket.Name(), s.f.bucket)
	case !slices.ContainsFunc(s.f.sink.tables, func(t *table) bool { return t.Schema.Message == c.Schema.Message }):
		return fmt.Errorf("write %s: the session's fold does not have this table", c.Name)
	}
	return nil
}

// owned returns m with the writer's session as its owner. It changes m only if that is given, the message that Mutate made.
// Otherwise the copy is shallow, because Mutate recognizes messages by their addresses.
func (w *writer) owned(c *codec, m, given proto.Message) (proto.Message, error) {
	s := w.session()
	if s == nil {
		return m, nil
	}
	if err := s.check(w, c); err != nil {
		return nil, err
	}
	if w.o.ttl > 0 && c.Schema.OnAgeOut != foldv1.OnAgeOut_ON_AGE_OUT_DROP {
		return nil, fmt.Errorf("write %s: %w", c.Name, &UnsupportedError{
			Op: "session", Setting: "on_age_out", Detail: "folds would keep the expired row, and the session's end could not delete it",
			Advice: "write it without a TTL, or add on_age_out: ON_AGE_OUT_DROP to the table's option",
		})
	}
	id, err := s.s.Owner()
	if err != nil {
		return nil, fmt.Errorf("write %s: %w", c.Name, err)
	}
	own := m.ProtoReflect()
	if from := own; m != given {
		own = from.New()
		for fd, v := range from.Range {
			own.Set(fd, v)
		}
		own.SetUnknown(from.GetUnknown())
	}
	own.Set(c.Schema.Owner, protoreflect.ValueOfString(id))
	return own.Interface(), nil
}

// sent passes the result of an operation to the session, which may be nil.
func (s *Session) sent(op *kv.BatchOp, at kv.Version, err error) {
	if s != nil && (err == nil || errors.Is(err, ErrOutcomeUnknown)) {
		s.s.Sent(op, at)
	}
}

// sentInSessions passes the result of the batch, whose last operation was stored at last, to the sessions of its operations.
func (b *Batch) sentInSessions(last kv.Version, err error) {
	for i, s := range b.sessions {
		var at kv.Version
		if err == nil {
			at = kv.Revision(last.Seq() - uint64(len(b.batch.Ops)-1-i))
		}
		s.sent(&b.batch.Ops[i], at, err)
	}
}
