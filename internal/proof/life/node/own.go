package node

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
)

// own starts one session for this process's rows, and one for the name that all want. It is up to them to keep their rows.
func (n *node) own(ctx context.Context) {
	n.retry(ctx, "start a session", func(context.Context) error {
		session, err := n.tunnels.StartSession(record.SessionTTL, func(ctx context.Context, s *fold.Session) error {
			return n.register(ctx, s, n.Process, record.RowsPerOwner)
		})
		n.session.Store(session)
		return err
	})
	n.retry(ctx, "start the session of the name", func(context.Context) error {
		_, err := n.tunnels.StartSession(record.SessionTTL, n.takeTheName)
		return err
	})
}

// register puts rows in the name of a process.
func (n *node) register(ctx context.Context, session *fold.Session, process string, rows int) error {
	const atOnce = 50
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(atOnce)
	for id := range rows {
		g.Go(func() error {
			_, err := n.tunnels.With(session).Tunnel.Put(ctx, &lifev1.Tunnel{Process: process, Id: strconv.Itoa(id)})
			return err
		})
	}
	return g.Wait()
}

// busyOwner is the site that keeps rewriting one of its rows. It is an owner in a small life too.
const busyOwner = 2

// keepRewritingARow overwrites the first row of this process several times a second.
func (n *node) keepRewritingARow(ctx context.Context) {
	for pause(ctx, 250*time.Millisecond) && !n.quiet.Load() {
		if session := n.session.Load(); session != nil {
			ctx, cancel := context.WithTimeout(ctx, callTimeout)
			_ = n.register(ctx, session, n.Process, 1) // the plain watcher records what is stored
			cancel()
		}
	}
}

// visit opens a session, puts the rows that the request names, and closes the session. It returns the session's ID.
func (n *node) visit(r *http.Request) (any, error) {
	rows, err := strconv.Atoi(r.FormValue("rows"))
	if err != nil {
		return nil, err
	}
	session, err := n.tunnels.Node.OpenSession(r.Context(), record.SessionTTL, nil)
	if err != nil {
		return nil, err
	}
	err = n.register(r.Context(), session, r.FormValue("process"), rows)
	id := session.ID()
	return id, errors.Join(err, session.Close(r.Context()))
}

// stay owns one row in the name of a process, until the request is canceled.
func (n *node) stay(r *http.Request) (any, error) {
	process := r.FormValue("process")
	session, err := n.tunnels.StartSession(record.SessionTTL, func(ctx context.Context, s *fold.Session) error {
		return n.register(ctx, s, process, 1)
	})
	if err != nil {
		return nil, err
	}
	<-r.Context().Done()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return true, session.Close(ctx)
}

func (n *node) keepSyncingTheRegistry(ctx context.Context) {
	for pause(ctx, 2*time.Second) && !n.quiet.Load() {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		_, _ = n.syncRegistry(ctx) // it is recorded
		cancel()
	}
}

// syncRegistry calls Sync, and records the rows that the node then has.
func (n *node) syncRegistry(ctx context.Context) (*record.View, error) {
	call := record.Record{Kind: record.RegistrySync, Start: time.Now()}
	err := n.tunnels.Sync(ctx)
	call.Finish(err)
	if err == nil {
		call.View = viewOf(n.ownedRows)
	}
	n.add(call)
	return call.View, err
}

// storeRegistry returns once all that the bucket of the owned rows has now is durable on this node.
func (n *node) storeRegistry(ctx context.Context) error {
	if err := n.tunnels.Sync(ctx); err != nil {
		return err
	}
	synced := n.tunnels.Cursor().Revision()
	for n.tunnels.Status().Durable < synced {
		if !pause(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}

// hold is a time for which this process has record.NameKey.
type hold struct {
	ctx     context.Context
	session *fold.Session
	since   time.Time
}

// lasts reports whether the process still has the name.
func (h *hold) lasts() bool {
	return h != nil && h.ctx.Err() == nil
}

func (n *node) takeTheName(ctx context.Context, session *fold.Session) error {
	if _, err := n.tunnels.With(session).Tunnel.Create(ctx, &lifev1.Tunnel{Process: record.Name, Id: "0"}); err != nil {
		return err
	}
	n.name.Store(&hold{ctx: ctx, session: session, since: time.Now()})
	return nil
}

// keepRecordingTheName records the hold again and again, since the process may be killed at any time.
func (n *node) keepRecordingTheName(ctx context.Context) {
	for pause(ctx, 200*time.Millisecond) {
		h, now := n.name.Load(), time.Now()
		if h.lasts() {
			n.add(record.Record{Kind: record.Held, Start: h.since, End: now})
		}
	}
}

// retry calls try until it returns nil or ctx ends.
func (n *node) retry(ctx context.Context, what string, try func(context.Context) error) {
	for ctx.Err() == nil {
		bounded, cancel := context.WithTimeout(ctx, callTimeout)
		err := try(bounded)
		cancel()
		if err == nil {
			return
		}
		n.log.Warn("life: trying again to "+what, "err", err)
		pause(ctx, time.Second)
	}
}
