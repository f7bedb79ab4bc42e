package projection

import (
	"context"
	"errors"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// This file has the steps in which a Rebuilder checks rows that another release may have computed.

// WrongRows returns why the served rows are wrong until they are rebuilt, or "".
func (r *Rebuilder) WrongRows() string {
	if v := r.verdict.Load(); v != nil && v.Fitness == Wrong {
		return v.why
	}
	return ""
}

// UnknownEvent returns an error if the served rows lack an event that this release does not know.
func (r *Rebuilder) UnknownEvent() error {
	if err := r.unknownEvent.Load(); err != nil {
		return *err
	}
	return nil
}

// AppendOrigin appends the op that brings the origin in g up to date for a commit of records, of which u was not read. r is nil
// if g is an area.
func (r *Rebuilder) AppendOrigin(ops []store.Op, g store.Getter, u *Unread) (_ []store.Op, err error) {
	var o *origin
	if r != nil {
		r.noteUnread(u)
		o = r.unsaved.Load()
	}
	if o == nil {
		if u.isEmpty() {
			return ops, nil
		}
		if o, err = storedOrigin(g); err != nil {
			return nil, err
		}
	}
	o.merge(u)
	return o.appendOps(ops, g)
}

// OriginSaved reports that the ops of AppendOrigin are committed. r may be nil.
func (r *Rebuilder) OriginSaved() {
	if r != nil {
		r.unsaved.Store(nil)
	}
}

// noteUnread takes what was not read of some records. It must precede their commit, so that no decision comes between.
func (r *Rebuilder) noteUnread(u *Unread) {
	if len(u.Events) > 0 && r.UnknownEvent() == nil {
		r.unknownEvent.Store(new(r.Release.UnknownEvent(u)))
	}
}

// judgeServed judges the served rows, and publishes the result.
func (r *Rebuilder) judgeServed(ctx context.Context) (*origin, verdict, error) {
	o, v, err := r.Release.judge(ctx, r.served, layout.RejectionPrefix(""))
	if err == nil {
		r.verdict.Store(&v)
		r.unknownEvent.Store(new(r.Release.UnknownEvent(&o.Unread)))
	}
	return o, v, err
}

// adoptServed starts a rebuild unless this release may go on with the served rows. It acts before the first watch of those
// rows only, since a later one can open during a commit.
func (r *Rebuilder) adoptServed(ctx context.Context) error {
	if r.adopted.Load() {
		return nil
	}
	o, v, err := r.judgeServed(ctx)
	if err != nil {
		return err
	}
	if v.Fitness != Sound {
		info, err := r.Info(ctx)
		if err != nil {
			return err
		}
		if !r.mayGoOn(v, info) {
			return outdated("the rows need a rebuild: " + v.why)
		}
	}
	r.Release.adopt(o)
	r.unsaved.Store(o)
	r.adopted.Store(true)
	return nil
}

// adoptArea migrates the rows of an artifact or of an interrupted rebuild. If this release can't go on with them, it clears
// the area and returns why. It tries every row, since each must pass its table when it is moved into place.
func (r *Rebuilder) adoptArea(ctx context.Context, a *area, info kv.LogInfo) (why string, err error) {
	if err := r.Prepare(ctx, a); errors.As(err, new(*ApplyStopped)) {
		return err.Error(), a.clear(ctx)
	} else if err != nil {
		return "", err
	}
	o, v, err := r.Release.judge(ctx, a, []byte{byte(store.SpaceData)})
	if err != nil {
		return "", err
	}
	if !r.mayGoOn(v, info) {
		return v.why, a.clear(ctx)
	}
	r.Release.adopt(o)
	return "", o.save(ctx, a)
}

// beginArea makes an empty area the start of a rebuild from the first record.
func (r *Rebuilder) beginArea(ctx context.Context, a *area) error {
	o := &origin{Version: r.Version}
	r.Release.adopt(o)
	ops, err := o.appendOps([]store.Op{versionOp(r.Version)}, a)
	if err != nil {
		return err
	}
	return a.Apply(ctx, &store.Batch{Ops: ops}, kv.Cursor{})
}

// mayGoOn is Fitness.MayGoOn for a stream. It warns if it lets doubtful rows pass.
func (r *Rebuilder) mayGoOn(v verdict, info kv.LogInfo) bool {
	ok := v.MayGoOn(protocol.ResumeWindowOK(0, info.First))
	if ok && v.Fitness == Doubtful {
		r.Logger.Warn("fold: keeping the rows of another release, since the stream is trimmed", "doubt", v.why,
			"hint", "harmless unless that changes what apply computes from earlier records; otherwise start with an empty store, and an artifact of a node whose rows are right")
	}
	return ok
}
