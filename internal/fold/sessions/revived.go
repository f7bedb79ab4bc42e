package sessions

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

// A server does not record in its files that a marker has replaced a row. After a crash it works that out again from the markers
// that are left. So a row whose marker was removed is revived, at its old revision, and no running watch delivers it:
//
//	revision 7   a = 1      written by a session that is still alive
//	revision 8   delete a   the marker replaces revision 7; later a cleaner removes the marker
//	crash                   the server has a = 1 at revision 7 again
//
// Without this file, a node that loads the bucket now would serve row a for as long as the session lives. The other nodes would
// not.
//
// A crash ends every watch. The cleaners' new watches find the revived rows of ended sessions. This file finds those of live
// sessions: only a session knows which rows it holds. Its node lists the bucket, and sees that row a names a session that does
// not hold it. It deletes the row on condition of revision 7, so a later write is safe.

// reviver is a trim.Log that knows whether its server can revive rows.
type reviver interface {
	Revives() bool
	// ServerRun returns an ID that changes when the server restarts, or "" if that is unknown.
	ServerRun() string
}

// revivals decides when a node looks for revived rows. The zero value is ready to use.
type revivals struct {
	// possible is true once a session of the node has given up or lost a row.
	possible atomic.Bool
	// serverRun holds the ServerRun of the last watch.
	serverRun atomic.Value

	// suspected asks for a look. wake is notified after it is set.
	suspected atomic.Bool
	wake      task.Signal
}

// suspect asks for a look.
func (r *revivals) suspect() {
	r.suspected.Store(true)
	r.wake.Notify()
}

// noteNewWatch asks for a look if the server may have crashed since the last watch opened.
func (r *revivals) noteNewWatch(log trim.Log) {
	server, ok := log.(reviver)
	if !ok {
		return
	}
	run := server.ServerRun()
	previous := r.serverRun.Swap(run)
	if r.possible.Load() && (run == "" || run != previous) {
		r.suspect()
	}
}

// revivedRows deletes the revived rows of a node's sessions. It is for one goroutine.
type revivedRows struct {
	tables    *Tables
	log       trim.Log   // may be nil
	deleteRow deleteFunc // fails at once in a full bucket
	overflow  overflow
	// found has the rows that are still to be deleted. It is nil until the bucket has been listed.
	found map[string]revivedRow
}

type revivedRow struct {
	session *Session
	owner   string
	version kv.Version
}

// addTo adds the task to the group, if the server may be one that revives rows.
func (r *revivedRows) addTo(g *task.Group) {
	server, ok := r.log.(reviver)
	if !ok {
		return
	}
	revivals := &r.tables.revivals
	unfinished := 0 // passes in a row
	do := func(ctx context.Context) (task.Next, error) {
		if revivals.suspected.Swap(false) && server.Revives() && r.tables.sessions.Load() > 0 {
			r.found, unfinished = nil, 0
		} else if unfinished == 0 {
			return task.Next{}, nil
		}
		err := r.pass(ctx)
		if Permanent(err) {
			r.tables.Log.Info("fold: this node does not delete rows that a server's crash brings back",
				"err", err, "hint", failure.Hint(err))
			r.found, r.overflow, err = nil, overflow{}, nil
		}
		if err == nil && len(r.found) == 0 && len(r.overflow.unmarked) == 0 {
			unfinished = 0
			return task.Next{}, nil
		}
		unfinished++
		return task.After(pace.Jitter(backoff.Double(tick, unfinished-1, maxRetryWait))), err
	}
	g.Add(task.Task{Name: "delete revived rows", Part: failure.Heartbeats, Do: do, Wake: []*task.Signal{&revivals.wake}})
}

func (r *revivedRows) pass(ctx context.Context) (err error) {
	if r.found == nil {
		if r.found, err = r.list(ctx); err != nil {
			return fmt.Errorf("look for deleted rows that the server has brought back: %w", err)
		}
		if len(r.found) > 0 {
			r.tables.Log.Warn("fold: the server has brought back deleted rows, as after a crash; deleting them again", "rows", len(r.found))
		}
	}
	if err := r.deleteFound(ctx); err != nil {
		return fmt.Errorf("delete rows that the server has brought back: %w", err)
	}
	return nil
}

// list waits for the node's turn, and returns the revived rows.
func (r *revivedRows) list(ctx context.Context) (map[string]revivedRow, error) {
	t := r.tables
	info := t.watched.Load()
	nodes := max(info.Consumers, t.Tasks.Fleet.Nodes()) // not all are back yet
	if !elect.Sleep(ctx, jitter.Below(pace.Listings(nodes, info.Subjects)+1)) {
		return nil, ctx.Err()
	}
	sessions := map[string]*Session{}
	for _, s := range t.open.all() {
		sessions[s.ID()] = s
	}
	w, err := t.Bucket.Open(ctx, kv.OpenRequest{Scope: t.Scope, OnGap: kv.GapIgnored})
	if err != nil {
		return nil, err
	}
	defer closeWatch(ctx, w)
	found, last := map[string]revivedRow{}, min(info.Last, w.Info().Last)
	for d := (kv.Delivery{}); d.Frontier < last; {
		if d, err = w.Next(ctx, kv.Delivery{Updates: d.Updates[:0]}, deliveryUpdates, deliveryBytes); err != nil {
			return nil, err
		}
		for i := range d.Updates {
			u := &d.Updates[i]
			owner := t.OwnerOf(u)
			row := revivedRow{sessions[owner], owner, u.Version}
			if row.session == nil || u.Version.Seq() > last {
				continue
			}
			// The fold has a row that another writer has given the session's ID, since that was never deleted.
			local, _ := t.Local.Version(u.Key)
			if unwanted, _ := row.unwanted(u.Key); unwanted && local != u.Version {
				found[strings.Clone(u.Key)] = row
			}
		}
	}
	return found, nil
}

// ListedRow is what a session knows about a row in the bucket that names it.
type ListedRow struct {
	// Current means that the row has the session's current ID, and that the bucket was not re-created.
	Current bool
	// Held means that the session has recorded the key as its own, and Writing that a write to the key has not returned.
	Held, Writing bool
}

// Unwanted reports whether the row names its session although that does not hold it. sure is false while the session writes
// the key, since the row may come from that write.
func (r ListedRow) Unwanted() (unwanted, sure bool) { return r.Current && !r.Held, !r.Writing }

// unwanted calls ListedRow.Unwanted with the session's present state.
func (r revivedRow) unwanted(key string) (unwanted, sure bool) {
	s := r.session
	s.mu.Lock()
	defer s.mu.Unlock()
	_, held := s.rows[key]
	return ListedRow{Current: s.sameLog() && r.owner == s.currentID(), Held: held, Writing: s.writing[key] > 0}.Unwanted()
}

// deleteFound deletes each row at the version that was listed, so it can't remove a later write.
func (r *revivedRows) deleteFound(ctx context.Context) error {
	rows := map[string]kv.Version{}
	for key, row := range r.found {
		if unwanted, sure := row.unwanted(key); !unwanted {
			delete(r.found, key)
		} else if sure {
			rows[key] = row.version
		}
	}
	var mu sync.Mutex
	done := func(key string) {
		mu.Lock()
		defer mu.Unlock()
		delete(rows, key)
		delete(r.found, key)
	}
	for key := range r.tables.deleteInBatches(ctx, rows) {
		done(key)
	}
	err := each(ctx, maps.Clone(rows), func(ctx context.Context, key string, at kv.Version) error {
		_, err := r.deleteRow(ctx, key, kv.DeleteOptions{At: at})
		if err != nil && !errors.Is(err, kv.ErrConflict) {
			return err
		}
		done(key)
		return nil
	})
	if r.log.IsFull(err) {
		err = r.overflow.evict(ctx, r.tables.Bucket, r.log, rows)
	}
	return errors.Join(err, r.overflow.mark(ctx, r.log))
}
