package runtime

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
	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/sys/outage"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

var (
	// ErrSessionClosed is returned by a write in a [Session] that was closed. Nothing was written.
	ErrSessionClosed = sessions.ErrClosed
	// ErrSessionNotHeld matches the cause of [Session.Context] while the session may be lost. It also matches the error of a
	// write that was not sent because the session has had no heartbeat yet.
	ErrSessionNotHeld = sessions.ErrNotHeld
	// ErrTaken matches the error of a session's Create if another session owns the row, and of Hold if the row
	// exists. That error wraps an *ExistsError.
	ErrTaken = sessions.ErrTaken
	// ErrNoOwner matches the error of a write that leaves a row's owner field empty, although it has the context of a
	// session's running function, or replaces a row of one of the node's sessions. Nothing was written.
	ErrNoOwner = sessions.ErrNoOwner
)

// Session owns rows for as long as its process lives. It is safe for concurrent use.
//
// It is a [WriterOption]. In a table that has the option owner, such a writer sets that field of each row that it writes.
// Its Create and CreateIn replace a row that has an earlier ID of the session. Its Delete and DeleteIn leave a row alone that
// the session does not own, unless they are given [At].
//
// A Create of a row that the session does not own yet fails while the node can't apply updates or serve its rows. That leaves
// the name to a healthy node.
//
// # Changes to its rows
//
// A session restores a row by calling its function, if somebody else deletes the row or if a write under one of the
// session's earlier IDs arrives late. Without a function, it logs the loss. The function is not called if the session
// itself deletes a row, or if a row written with Put expires.
//
// A row that another session has overwritten belongs to that session. Delete, DeleteIn and the end of this session
// leave it alone.
//
// A write without a session stores the owner field as given, and cleaners never delete a row without a session ID.
// The previous owner logs a warning, at most hourly. On the session's own node, such a write fails with [ErrNoOwner] if
// the field is empty. So does the write of any row with an empty owner under the context of the running function.
//
// The function may Create a row that the session already owns. For an unchanged row without a TTL, this takes one
// read and no write, so it works in a full bucket, unless the node writes through a mirror or the batch changes
// another row.
type Session struct {
	s *sessions.Session
	f *Fold
	// forget keeps the fold from closing it again.
	forget func()
}

// StartSession starts a session and returns at once, also without NATS. If the session has no heartbeat for ttl while NATS is
// available, another node deletes its rows. ttl is in whole seconds, from 3 s to 10 min. Closing the fold closes the session.
//
// register should write all rows that the process wants now. It is called whenever the session becomes held, and when
// something else has deleted one of its rows. After an error it is called again. Calls don't overlap. register may be nil.
// An error that matches [ErrTaken] counts as waiting for that row, and raises no alert.
//
// The context of a call outlives it. It ends with [Session.Context], when the call fails, and before the next call. So work that
// needs the rows can run under it. During the call, a Create with that context also replaces a row that the session wrote
// outside the call. If that row has the same value and no TTL, it may keep its revision.
//
// A write before the first heartbeat waits up to 10 s for it, and then fails with [ErrSessionNotHeld].
//
// StartSession returns an *UnsupportedError if no table has an owner, and a *StoppedError if the fold has stopped. The other
// refusals of [Fold.OpenSession] are in the log, in Status.Side and in the cause of Session.Context, and the session keeps trying.
func (f *Fold) StartSession(ttl time.Duration, register func(context.Context, *Session) error) (*Session, error) {
	s, err := f.newSession(ttl, register, func(s *sessions.Session) error {
		s.Start()
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("start a session on bucket %q: %w", f.bucket, err)
	}
	return s, nil
}

// OpenSession starts a session with one heartbeat, however many rows it writes. If none arrives for ttl while NATS is
// available, another node deletes the rows. ttl is in whole seconds, from 3 s to 10 min. OpenSession waits for NATS until ctx
// ends; ctx bounds nothing else. Closing the fold closes the session.
//
// A process that was paused or cut off for longer finds its session ended. The Session then continues under a new ID, and
// calls restore, which should write the rows again, until that returns nil. It does the same once the fold has adopted a
// re-created or rewound bucket. It also calls restore when something else has deleted one of its rows. restore may be nil.
// Unlike [Fold.StartSession], it leaves the first writes to the caller, and the context of restore ends only with Close.
//
// It returns an *UnsupportedError if no table has an owner, the bucket is fenced or evicts rows, the account has no room for
// its heartbeats, or another program's bucket has their name. It returns a *StoppedError if the fold has stopped, or stops
// while it waits for NATS.
//
// It is for advanced use. Prefer StartSession, which also starts while NATS is down.
func (f *Fold) OpenSession(ctx context.Context, ttl time.Duration, restore func(context.Context, *Session) error) (*Session, error) {
	s, err := f.newSession(ttl, restore, func(s *sessions.Session) error {
		ctx, release := f.whileFollowing(ctx)
		defer release()
		return s.Open(ctx)
	})
	if err != nil {
		return nil, fmt.Errorf("open a session on bucket %q: %w", f.bucket, err)
	}
	return s, nil
}

// checkCanOwn returns an error if the fold can't have a session, whatever the server says.
func (f *Fold) checkCanOwn() error {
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
	return nil
}

// newSession returns a session that begin has opened or started, and that closes with the fold.
func (f *Fold) newSession(ttl time.Duration, register func(context.Context, *Session) error, begin func(*sessions.Session) error) (_ *Session, err error) {
	if err := f.checkCanOwn(); err != nil {
		return nil, err
	}
	s, ready := &Session{f: f}, make(chan struct{})
	defer close(ready)
	if s.s, err = sessions.NewSession(f.owned, ttl, s.registerWith(register, ready)); err != nil {
		return nil, err
	}
	if err := begin(s.s); err != nil {
		return nil, err
	}
	f.keepHeartbeats(f.owned.Bucket)
	closeSession := func() {
		ctx, cancel := context.WithTimeout(context.Background(), f.o.ShutdownTimeout/2) // leaves time to store the end
		defer cancel()
		if err := s.s.Close(ctx); err != nil {
			f.sink.log.Warn("fold: a session's rows stay until its TTL has passed", "session", s.ID(), "err", err)
		}
	}
	if s.forget, err = f.closeWith(closeSession); err != nil {
		closeSession()
		return nil, err
	}
	return s, nil
}

// registerWith returns a function that calls register once s is ready, or nil if that is nil. It logs an error that repeats only
// once.
func (s *Session) registerWith(register func(context.Context, *Session) error, ready <-chan struct{}) func(context.Context) error {
	if register == nil {
		return nil
	}
	var logged string
	var failingSince time.Time
	return func(ctx context.Context) error {
		select {
		case <-ready:
		case <-ctx.Done():
			return ctx.Err()
		}
		err := register(ctx, s)
		if !outage.Explains(err) {
			failingSince = time.Time{}
		} else if failingSince.IsZero() {
			failingSince = time.Now()
		}
		switch {
		case err == nil:
			logged = ""
		case outage.Excuses(err, failingSince):
		case errors.Is(err, ErrTaken):
			if logged != ErrTaken.Error() { // the text of err changes with each revision of the row
				logged = ErrTaken.Error()
				s.f.sink.log.Info("fold: a session waits for a row that another owns", "reason", fmt.Sprint(err))
			}
		case ctx.Err() == nil && fmt.Sprint(err) != logged:
			logged = fmt.Sprint(err)
			s.f.sink.log.Warn("fold: writing a session's rows failed; retrying", "err", logged, "hint", Hint(err))
		}
		return err
	}
}

// Context returns a context that ends when the session may be lost. Without NATS, it ends a tenth of the TTL before another
// node can end the session and free its rows. With a TTL of 10 s, that is 9 s after the last heartbeat that NATS acknowledged.
//
// It also ends if the bucket is gone, and if a row that the session wrote with Create was deleted or taken over. If such a row
// has a TTL of its own, the context ends a tenth of that TTL before the row expires. Its cause matches [ErrSessionNotHeld] or [ErrSessionClosed].
//
// While the session is not held, the context has ended already. Each call checks the clock, so that is also true right after a
// pause of the process. Once the session is held again there is a new context. Another session may have got a row
// meanwhile, so rely on a row only after writing it again.
func (s *Session) Context() context.Context { return s.s.Context() }

// ID returns the value of the owner field in the rows that the session writes now.
func (s *Session) ID() string { return s.s.ID() }

// Close deletes the session's rows and ends it. After an error, a cleaner deletes those that are left. It first ends the session's
// contexts, and waits up to a second for a running register or restore to return.
func (s *Session) Close(ctx context.Context) error {
	defer s.forget()
	if err := s.s.Close(ctx); err != nil {
		return fmt.Errorf("close session %s: %w", s.ID(), err)
	}
	return nil
}

func (s *Session) applyWriter(o *writerOptions) { o.session = s }

// coordinator returns the fold's bucket if it supports sessions and elections.
func (f *Fold) coordinator(op string) (sessions.Bucket, error) {
	b, ok := f.source.(sessions.Bucket)
	if !ok {
		return nil, &UnsupportedError{
			Op: op, Setting: "kv.Coordinator", Detail: "the node does not follow a bucket that can have heartbeats",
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
	b, ok := f.source.(sessions.Bucket)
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
	f.owned = &sessions.Tables{
		Bucket: b, Scope: scope, ID: fmt.Sprintf("%x", id[:6]), Log: f.sink.log,
		Tasks: core.Tasks(f), Roles: &f.roles, Local: localRows{f},
		OwnerOf: func(u *kv.Update) string { return ownerOf(tables, u) },
		SameRow: func(a, b *kv.Update) bool { return sameOwnedRow(tables, a, b) },
		Delete: func(ctx context.Context, key string, o kv.DeleteOptions) (kv.Version, error) {
			return fence.delete(ctx, b, key, o)
		},
	}
	f.sink.owned = f.owned
	return nil
}

// reportLogChanges passes a change of the log on to the sessions, if a table has an owner.
func (f *Fold) reportLogChanges(e *follower.Events) {
	if f.owned == nil {
		return
	}
	repairStarted, watchOpened, watchLost := e.RepairStarted, e.WatchOpened, e.WatchLost
	e.WatchLost = func(err error) {
		f.owned.WatchLost(err)
		if watchLost != nil {
			watchLost(err)
		}
	}
	e.RepairStarted = func(reason error) {
		if errors.Is(reason, kv.ErrLogReplaced) || errors.Is(reason, kv.ErrLogRewound) {
			f.owned.LogChanged()
		}
		if repairStarted != nil {
			repairStarted(reason)
		}
	}
	e.WatchOpened = func(after kv.Cursor, info kv.LogInfo) {
		f.owned.WatchOpened(info)
		if watchOpened != nil {
			watchOpened(after, info)
		}
	}
}

// startCleaner offers this node as a cleaner of dead sessions' rows, if a table has an owner.
func (f *Fold) startCleaner() {
	if f.owned != nil {
		_ = f.OnClose(sessions.Clean(f.owned)) // nobody can have closed the fold yet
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

// sameOwnedRow reports whether two puts of a key have equal rows. Their bytes can differ, as in the order of a map.
func sameOwnedRow(tables []*codec, a, b *kv.Update) bool {
	for _, c := range tables {
		if c.Schema.Matches(a.Key) {
			return c.EqualValues(a, b)
		}
	}
	return false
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
		return fmt.Errorf("write %s: the session's node does not have this table", c.Name)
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
			Op: "session", Setting: "on_age_out",
			Detail: "nodes would keep the expired row, and the session's end could not delete it",
			Advice: "write it without a TTL, or add on_age_out: ON_AGE_OUT_DROP to the table's option",
		})
	}
	id, err := s.s.Owner()
	if err != nil {
		return nil, fmt.Errorf("write %s: %w", c.Name, err)
	}
	own := m.ProtoReflect()
	from := own
	if m != given {
		own = from.New()
		for fd, v := range from.Range {
			own.Set(fd, v)
		}
		own.SetUnknown(from.GetUnknown())
	}
	own.Set(c.Schema.Owner, protoreflect.ValueOfString(id))
	return own.Interface(), nil
}

// checkOwner returns an ErrNoOwner if op leaves out the session by mistake.
func (w *writer) checkOwner(ctx context.Context, op kv.BatchOp) error {
	f := w.fold()
	if f == nil || f.owned == nil || w.o.session != nil {
		return nil
	}
	if c, err := w.desc.compile(); err != nil || c.Schema.Owner == nil {
		return nil
	}
	return f.owned.CheckOwner(ctx, op)
}

// localRows implements sessions.Local.
type localRows struct{ f *Fold }

func (l localRows) Cursor(lag time.Duration) (revision uint64, current bool) {
	s := l.f.follower.Status()
	behind := !s.BehindSince.IsZero() && time.Since(s.BehindSince) > lag
	return s.Cursor.Revision(), !behind && l.f.Barred(condition.TrustRows) == nil
}

func (l localRows) Barred(ctx context.Context, duty condition.Duty) error {
	if l.f.ownCallOf(ctx) != nil {
		return nil // a hook that has failed once could otherwise never succeed
	}
	if bar := l.f.Barred(duty); bar != nil {
		return bar
	}
	return nil
}

func (l localRows) Version(key string) (kv.Version, bool) {
	if !l.f.o.Scope.Contains(key) {
		return kv.Version{}, false
	}
	row, _, err := store.RowHeader(l.f.store, key)
	return row.Version, err == nil
}
