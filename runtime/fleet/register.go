package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

// claimRetries is the number of times that a key changes while its last entry is removed.
const claimRetries = 4

// register writes the node's entry. It returns the roster's state if the roster has stored the entry, or is only full.
func (n *node) register(ctx context.Context) (*jetstream.StreamInfo, error) {
	info, err := n.findRosterToWrite(ctx)
	if err != nil {
		return nil, err
	}
	err = n.renew(ctx)
	if isFull(err) && time.Now().After(n.growAfter) {
		n.growAfter = time.Now().Add(task.DeniedRetry)
		_ = n.roster.set.Maintain(ctx, sidebucket.Roster) // the next write shows whether it has made room
		err = n.renew(ctx)
	}
	switch {
	case isFull(err):
		return info, advised{
			fmt.Errorf("the roster is full, with %d entries in %d bytes: %w", info.State.Msgs, info.Config.MaxBytes, err),
			fmt.Sprintf("to enlarge it, run with the role owner: fold bucket check %[1]s --fix; "+
				"to remove dead nodes: fold fleet forget --bucket %[1]s --missing", n.origin.bucket),
		}
	case err != nil:
		return nil, err
	case n.written.key == n.self.Name:
		n.overlaps.Store(false)
	case n.rival && !n.overlaps.Load():
		return info, advised{fmt.Errorf("another process has the name %q", n.self.Name), "give each node a name of its own"}
	}
	return info, nil
}

// findRoster returns the roster's state, and creates the roster if the node may. It precedes each write, since a user's own
// bucket may have replaced the roster.
func (n *node) findRoster(ctx context.Context) (*jetstream.StreamInfo, error) {
	find := n.roster.set.Ensure
	if time.Now().Before(n.createAfter) {
		find = n.roster.set.Find
	}
	found, err := find(ctx, sidebucket.Roster)
	if errors.Is(err, kv.ErrBucketNotFound) || errors.Is(err, sidebucket.ErrForeign) || errors.Is(err, sidebucket.ErrNoRoom) {
		n.created, n.written = time.Time{}, entry{}
	}
	if errors.Is(err, sidebucket.ErrMissing) {
		if errors.Is(err, nats.ErrPermissionViolation) {
			n.createAfter = time.Now().Add(task.DeniedPause)
		}
		return nil, advised{errors.New("the fleet has no roster"), n.roster.set.CreateHint(sidebucket.Roster)}
	}
	if err != nil {
		return nil, err
	}
	info := found.Info
	if !info.Created.Equal(n.created) {
		n.created, n.written, n.swept = info.Created, entry{}, sweeper{}
	}
	n.status.Nodes = info.State.NumSubjects
	n.home.Store(&home{Domain: n.origin.domain, Roster: info.Created, Seen: info.TimeStamp})
	return info, nil
}

// renew writes the node's entry, under its name if it can.
func (n *node) renew(ctx context.Context) error {
	if n.written.key == n.self.Name {
		if err := n.write(ctx, n.self.Name, n.written.revision); !errors.Is(err, kv.ErrConflict) {
			return err
		}
	}
	return n.claim(ctx, claimRetries)
}

// claim takes the key of the node's name, unless the process that has it answers or may be strictly ready. The node then writes
// a second entry.
func (n *node) claim(ctx context.Context, retries int) error {
	var e kv.Entry
	var err error
	if !n.ahead.nameFree { // if it has been taken since, the write fails
		e, err = n.roster.Entry(ctx, n.self.Name)
	}
	n.ahead.nameFree = false
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return n.roster.explain(err)
	}
	holder, taken, before := parseEntry(e), false, n.written
	if holder.Instance != "" && holder.Instance != n.self.Instance {
		if taken, err = n.origin.ping(ctx, holder.Instance); err != nil {
			return err
		}
		n.wasKilled.Store(!taken)
	}
	protected := holder.Instance != n.self.Instance && holder.protectedFor(n.home.Load().Seen) > 0
	n.rival = taken
	if !taken && !protected {
		err := n.write(ctx, n.self.Name, holder.revision)
		if err == nil && before.key == n.self.secondKey() {
			_, err = n.roster.remove(ctx, before, n.created)
		} else if err == nil && holder.Instance == "" {
			n.status.Nodes++
		}
		if !errors.Is(err, kv.ErrConflict) {
			return err
		}
		if retries > 0 {
			return n.claim(ctx, retries-1)
		}
	}
	if before.key == n.self.secondKey() {
		if err := n.write(ctx, before.key, before.revision); !errors.Is(err, kv.ErrConflict) {
			return err
		}
	}
	return n.write(ctx, n.self.secondKey(), 0)
}

// write stores the node's entry. It expects the key to be at a revision, except for a second entry at 0.
func (n *node) write(ctx context.Context, key string, at uint64) error {
	e := n.self
	e.Every, e.Import = n.interval(), n.origin.importPrefix()
	e.place = n.place()
	leaseEnds := time.Now().Add(settle.Lease(e.Every))
	n.limitLease(leaseEnds) // the interval may have shrunk, and a write that fails may be stored
	value, err := json.Marshal(e)
	var v kv.Version
	if err == nil && (key == e.Name || at > 0) {
		v, err = n.roster.Update(ctx, key, value, kv.CursorAt(at).Version, kv.PutOptions{})
	} else if err == nil {
		v, err = n.roster.Put(ctx, key, value, kv.PutOptions{})
	}
	if err == nil {
		replaced := key == n.written.key && at == n.written.revision
		n.lease = lease{offered: leaseEnds, unbroken: n.lease.unbroken && replaced}
		e.key, e.revision = key, v.Seq()
		n.written, n.status.Heartbeat = e, time.Now()
	}
	return n.roster.explain(err)
}

// leave removes the node's entries. If that fails, the node is missing until it is back or forgotten.
func (n *node) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	defer n.wait(ctx)
	defer n.stopListening()
	if n.created.IsZero() || !n.js.Conn().IsConnected() || n.written.key == "" && n.denied {
		return
	}
	if err := n.removeOwn(ctx); err != nil && !errors.Is(err, kv.ErrBucketNotFound) {
		n.log.Warn("fold: could not leave the fleet; the node may show as missing",
			"bucket", n.bucket, "node", n.self.Name, "err", err)
	}
}

// removeOwn reads both of the node's keys, since a write that was cut short may have been stored. It looks for the
// roster too, which may have been moved since the last heartbeat, with its entries.
func (n *node) removeOwn(ctx context.Context) error {
	keys := [...]string{n.self.Name, n.self.secondKey()}
	var entries [len(keys)]kv.Entry
	var errs [len(keys)]error
	var reads sync.WaitGroup
	for i, key := range keys {
		reads.Go(func() { entries[i], errs[i] = n.roster.Get(ctx, key) })
	}
	found, notFound := n.roster.set.Find(ctx, sidebucket.Roster)
	reads.Wait()
	for i, key := range keys {
		err := errs[i]
		if x := parseEntry(entries[i]); err == nil && x.Instance == n.self.Instance {
			if notFound != nil {
				return notFound
			}
			if err = n.roster.removeOwn(ctx, x, found.Info); err == nil && key == n.written.key && ctx.Err() != nil {
				return nil // the time ran out after the entry was gone
			}
		}
		if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
			return err
		}
	}
	return nil
}
