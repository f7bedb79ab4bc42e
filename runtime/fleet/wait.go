package fleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"golang.org/x/sync/errgroup"

	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Report is the result of a wait. Each node is in one list.
type Report struct {
	// Keys are those of the writes that are still current, and Superseded the revisions of the others.
	Keys       []string `json:"keys"`
	Superseded []uint64 `json:"superseded,omitempty"`

	// Applied serve every current write.
	Applied []Node `json:"applied"`
	// Rejected have rejected Node.Key, and do not serve that value.
	Rejected []Node `json:"rejected,omitempty"`
	// OutOfScope do not follow Node.Key: it is outside their scope, or matches none of their tables.
	OutOfScope []Node `json:"out_of_scope,omitempty"`
	// Duplicate share a name.
	Duplicate []Node `json:"duplicate,omitempty"`
	// Behind have answered, but do not serve Node.Key yet.
	Behind []Node `json:"behind,omitempty"`
	// Missing are in the roster, and have not answered.
	Missing []Node `json:"missing,omitempty"`
}

// String summarizes the report, as in "97 applied, 2 rejected, 1 missing".
func (r *Report) String() string {
	parts := []string{fmt.Sprint(len(r.Applied), " applied")}
	for i, nodes := range [][]Node{r.Rejected, r.OutOfScope, r.Duplicate, r.Behind, r.Missing} {
		if len(nodes) > 0 {
			parts = append(parts, fmt.Sprint(len(nodes), " ", [...]string{"rejected", "out of scope", "with a duplicate name", "behind", "missing"}[i]))
		}
	}
	return strings.Join(parts, ", ")
}

func (r *Report) sort(nodes []Node) {
	*r = Report{Keys: r.Keys, Superseded: r.Superseded, Applied: []Node{}}
	for _, n := range nodes {
		list := &r.Behind
		switch {
		case n.Missing:
			list = &r.Missing
		case n.Duplicate:
			list = &r.Duplicate
		case n.serving == protocol.ServingYes:
			list = &r.Applied
		case n.serving == protocol.ServingRejected:
			list = &r.Rejected
		case n.serving == protocol.ServingNever:
			list = &r.OutOfScope
		}
		*list = append(*list, n)
	}
}

// Wait blocks until every selected node serves the write that returned rev. The error is nil only if there is such a
// node, each has had exactly that write in its tables, and it is still the key's last one. The report is never nil.
//
// The error matches [ErrNotServed] if a node rejected the write, does not follow its key or shares its name, and if one is
// behind or missing when ctx ends. It matches [ErrSuperseded] if the key has changed since, even if some nodes served the
// write before. It matches [ErrNoNodes] for an empty fleet, and kv.ErrLogReplaced if the bucket was re-created since Open.
//
// A write from before Open is taken to be of the current bucket, unless that replaced another within the last hour. A
// revision can't show that the bucket was restored from a backup and has reused it, so check Report.Keys where that may be.
func (f *Fleet) Wait(ctx context.Context, rev fold.Revision, where ...Selector) (*Report, error) {
	w := &waiter{Fleet: f, log: f.opened.Created.UnixNano(), where: where, report: &Report{}}
	err := f.checkRevision(ctx, rev.Seq())
	if err == nil {
		err = w.run(ctx, rev.Seq()-1, rev.Seq())
	}
	if err != nil {
		err = fmt.Errorf("wait for revision %d of bucket %q: %w", rev.Seq(), f.bucket, err)
	}
	return w.report, err
}

// checkRevision refuses a revision that may be of an earlier bucket. The roster is created after its bucket, so an older
// roster shows that there was one.
func (f *Fleet) checkRevision(ctx context.Context, rev uint64) error {
	if rev == 0 {
		return errors.New("that is not the revision of a write")
	}
	if rev > f.opened.Last || cmp.Or(f.opened.ServerTime, time.Now()).Sub(f.opened.Created) > time.Hour {
		return nil
	}
	info, err := f.roster.Info(ctx)
	if err == nil && info.Created.Before(f.opened.Created) {
		return advised{fmt.Errorf("%w at %s, and the revision may be from before that", kv.ErrLogReplaced, f.opened.Created.UTC().Format(time.RFC3339)),
			"take a mark before the write, and wait for what was written since: fold wait --mark, then fold wait --since MARK"}
	}
	return rosterError(err)
}

// Mark is a position in a bucket, with the bucket's identity. It is text that a script can keep.
type Mark string

// Mark returns the bucket's current end, for [Fleet.WaitSince].
func (f *Fleet) Mark(ctx context.Context) (Mark, error) {
	info, err := f.data.Info(ctx)
	if err != nil {
		return "", fmt.Errorf("mark: %w", err)
	}
	return Mark(fmt.Sprintf("%d@%d", info.Last, info.Created.UnixNano())), nil
}

// WaitSince is like [Fleet.Wait] for all the writes since a mark, by any writer: a batch, or a whole deployment. There may
// be 2,000. If some are superseded it still waits for the others, and then returns [ErrSuperseded].
func (f *Fleet) WaitSince(ctx context.Context, m Mark, where ...Selector) (*Report, error) {
	w := &waiter{Fleet: f, where: where, report: &Report{}, many: true}
	var after uint64
	if _, err := fmt.Sscanf(string(m), "%d@%d", &after, &w.log); err != nil || string(m) != fmt.Sprintf("%d@%d", after, w.log) {
		return w.report, advised{fmt.Errorf("wait: %.60q is not a mark", m), "fold wait --mark prints one"}
	}
	info, err := f.data.Info(ctx)
	if err == nil {
		err = w.run(ctx, after, info.Last)
	}
	if err != nil {
		err = fmt.Errorf("wait for the writes after revision %d of bucket %q: %w", after, f.bucket, err)
	}
	return w.report, err
}

// leaderReads is how many entries are read from the leader at once.
const leaderReads = 16

// waiter is one call of Wait or WaitSince.
type waiter struct {
	*Fleet
	log    int64 // that the caller wrote to
	many   bool
	where  []Selector
	writes []write // those that were current at the last check
	report *Report
}

func (w *waiter) run(ctx context.Context, after, last uint64) error {
	if err := w.read(ctx, after, last); err != nil {
		return err
	}
	ctx, in, stop, err := w.listen(ctx, everyone)
	if err != nil {
		return err
	}
	defer stop()
	var failed error // the last round's
	for first := true; ctx.Err() == nil; first = false {
		next := time.Now().Add(minRound)
		end, err := w.ask(ctx, in, first)
		if end || errors.Is(err, nats.ErrPermissionViolation) || errors.Is(err, kv.ErrBucketNotFound) || w.nc.IsClosed() {
			return cmp.Or(err, context.Cause(ctx))
		}
		if ctx.Err() == nil {
			failed = err
		}
		if err != errAskAgain {
			sleep(ctx, time.Until(next))
		}
	}
	if failed != nil && failed != errAskAgain {
		return fmt.Errorf("%w: %w", context.Cause(ctx), failed)
	}
	return fmt.Errorf("%w: %w", w.notServed(), context.Cause(ctx))
}

// errAskAgain means that the nodes were asked about a write that has been superseded since.
var errAskAgain = errors.New("ask again")

// ask runs one round, and reports whether that ends the wait.
func (w *waiter) ask(ctx context.Context, in inbox, first bool) (end bool, err error) {
	var seen protocol.FleetSeen
	asked := len(w.writes)
	if asked > 0 || len(w.report.Superseded) == 0 {
		r, err := w.round(ctx, in, question{Kind: askServes, Writes: w.writes}, w.where)
		if r == nil || err != nil && !first { // keep the report of a whole round
			return false, err
		}
		nodes := r.nodes()
		if w.report.sort(nodes); err != nil {
			return false, err
		}
		for _, n := range nodes {
			seen.Nodes = append(seen.Nodes, protocol.NodeSeen{Name: n.Name, Listed: !n.Heartbeat.IsZero(), Serving: n.serving})
		}
	}
	if seen.Log, err = w.check(ctx); err != nil {
		return false, err
	}
	seen.WrittenIn, seen.Superseded = w.log, len(w.report.Superseded) > 0
	if len(w.writes) == 0 && seen.Superseded {
		w.report.sort(nil)
	}
	switch answer := protocol.FleetServes(seen); {
	case answer == protocol.FleetYes:
		return true, nil
	case answer == protocol.FleetOtherLog:
		return true, errOtherLog
	case answer == protocol.FleetSuperseded:
		return true, advised{fmt.Errorf("%w: the bucket no longer has revision %d as the last of its key", ErrSuperseded, w.report.Superseded[0]),
			"the key was written again, or has expired; if its current value is not yours, write again"}
	case len(w.writes) < asked:
		return false, errAskAgain
	case answer == protocol.FleetNo && len(seen.Nodes) == len(w.report.Applied):
		return true, advised{ErrNoNodes, "fold top --bucket " + w.bucket + " --json lists the nodes with their labels"}
	case answer == protocol.FleetNo:
		return true, w.notServed()
	}
	return false, nil
}

var errOtherLog = advised{fmt.Errorf("%w: the bucket was re-created, and the write is gone", kv.ErrLogReplaced), "open the fleet again or take a new mark, and write again"}

func (w *waiter) notServed() error {
	r, hint := w.report, "fold top --bucket "+w.bucket+" shows what holds the nodes up"
	switch {
	case len(r.Rejected) > 0:
		hint = "write a valid value; on a node, fold rows --rejected shows why this one is not"
	case len(r.OutOfScope) > 0:
		hint = "check the key, or select by a label the nodes that follow it"
	case len(r.Duplicate) > 0:
		hint = "give each node a name of its own"
	case len(r.Missing) > 0:
		hint = "start the missing nodes, or if they are gone for good: fold fleet forget --bucket " + w.bucket + " --missing"
	}
	return advised{fmt.Errorf("%w: %v", ErrNotServed, r), hint}
}

// read reads the writes in a range of revisions from the leader.
func (w *waiter) read(ctx context.Context, after, last uint64) error {
	info, err := w.data.Info(ctx)
	switch {
	case err != nil:
		return err
	case info.Created.UnixNano() != w.log:
		return errOtherLog
	case max(after, last) > info.Last:
		return fmt.Errorf("the bucket ends at revision %d: %w, or the write went to another bucket", info.Last, kv.ErrLogRewound)
	case last-after > maxKeys:
		return advised{fmt.Errorf("there are %d writes; the limit is %d", last-after, maxKeys), "write in steps, and take a mark before each"}
	}
	entries := make([]kv.Entry, last-after)
	if err := readAll(ctx, entries, func(ctx context.Context, i int) (kv.Entry, error) { return w.data.EntryAt(ctx, after+1+uint64(i)) }); err != nil {
		return err
	}
	size := 0
	for i, e := range entries {
		switch size += len(e.Key); {
		case e.Key == "":
			w.report.Superseded = append(w.report.Superseded, after+1+uint64(i))
		case !kv.Reserved(e.Key) && e.Op != kv.OpAgedOut:
			w.writes = append(w.writes, write{Key: e.Key, Log: w.log, Revision: e.Version.Seq(), UnixNano: e.UnixNano, Removes: e.Op != kv.OpPut})
			w.report.Keys = append(w.report.Keys, e.Key)
		case !w.many:
			return advised{errors.New("that is a record of the fence or the marker of an expiry, not the write of a row"), "wait for all the writes since a mark"}
		}
	}
	if size > maxKeyBytes {
		return advised{fmt.Errorf("the keys have %d bytes; the limit is %d", size, maxKeyBytes), "write in steps, and take a mark before each"}
	}
	return nil
}

// check drops the writes that are no longer the last of their keys. It then returns the bucket's log.
func (w *waiter) check(ctx context.Context) (log int64, err error) {
	entries := make([]kv.Entry, len(w.writes))
	if err := readAll(ctx, entries, func(ctx context.Context, i int) (kv.Entry, error) { return w.data.Entry(ctx, w.writes[i].Key) }); err != nil {
		return 0, err
	}
	asked := w.writes
	w.writes, w.report.Keys = nil, []string{}
	for i, x := range asked {
		if e := entries[i]; e.Version.Seq() == x.Revision && e.UnixNano == x.UnixNano {
			w.writes, w.report.Keys = append(w.writes, x), append(w.report.Keys, x.Key)
		} else {
			w.report.Superseded = append(w.report.Superseded, x.Revision)
		}
	}
	slices.Sort(w.report.Superseded)
	info, err := w.data.Info(ctx)
	return info.Created.UnixNano(), err
}

// readAll fills entries. One that the bucket lacks stays zero.
func readAll(ctx context.Context, entries []kv.Entry, read func(context.Context, int) (kv.Entry, error)) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(leaderReads)
	for i := range entries {
		g.Go(func() (err error) {
			if entries[i], err = read(ctx, i); errors.Is(err, kv.ErrKeyNotFound) {
				return nil
			}
			entries[i].Value = nil
			return err
		})
	}
	return g.Wait()
}
