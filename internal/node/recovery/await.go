package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/fold/recovery/ahead"
	"github.com/typedfold/fold/internal/fold/recovery/shares"
	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// heldTime is the time after which a node that has not used the permit is asked why.
	heldTime = 20 * time.Second
	// patience is how long the run waits while no node makes progress.
	patience = 2 * time.Minute
	// readyTime is how long a run that has succeeded waits for the nodes to become ready.
	readyTime = 30 * time.Second
)

// BehindError means that some running nodes have not caught up with the bucket in time.
type BehindError struct {
	Nodes []string
	// Permitted is true if they have their permit.
	Permitted bool
}

func (e *BehindError) Error() string {
	text := fmt.Sprintf("these nodes have made no progress for %v: %s", patience, nameList(e.Nodes))
	if e.Permitted {
		return "the rows are back and the nodes may switch, but " + text
	}
	return text
}

// Hint returns advice for the operator.
func (e *BehindError) Hint() string {
	return "run the command again to wait for longer; `fold status DIR` on such a node says what it is doing"
}

// arrivals is the state of a wait for the nodes.
type arrivals struct {
	// running has the names of the nodes that have answered, and arrived the instances that have reached a head.
	running, arrived map[string]bool
	// asked has the instances that have said that the bucket has their share.
	asked map[string]bool
	// position sums up where the nodes that are left stood at the time moved.
	position string
	moved    time.Time
}

// await waits until the running nodes follow the bucket.
func (r *run) await(ctx context.Context, v view) error {
	if r.result.Permitted && !r.DryRun {
		_ = r.nodes.AnnouncePermit(ctx) // the nodes look for it by themselves too
	}

	a := arrivals{running: map[string]bool{}, arrived: map[string]bool{}, asked: map[string]bool{}}
	for _, n := range v.Nodes {
		a.running[n.Name] = a.running[n.Name] || n.State != shares.Missing
	}

	wasHeld := false
	for began := time.Now(); ; {
		s, err := r.survey(ctx)
		if err != nil {
			return err
		}
		if err := checkNotLostAgain(s.Log, v.Log, 0); err != nil { // after a restore, the nodes wait again
			return err
		}
		s.Permitted = v.Permitted

		if err := r.findLate(ctx, shares.Divide(s, v.Progress), &a); err != nil {
			return err
		}
		left := r.left(s, &a)
		switch {
		case len(left) == 0:
			return r.conclude(ctx, s)
		case r.DryRun:
			r.result.Outcome = DryRun
			return nil
		case time.Since(a.moved) > patience:
			return &BehindError{Nodes: shares.Names(left), Permitted: r.result.Permitted}
		case time.Since(began) > heldTime && !wasHeld:
			wasHeld = true
			if err := r.findHeld(ctx, left); err != nil {
				return err
			}
		}

		r.Operator.Step("waiting for " + nameList(shares.Names(left)))
		if err := backoff.Sleep(ctx, surveyPause); err != nil {
			return err
		}
	}
}

// left returns the nodes to wait for. A node that was missing from the start is not among them, and neither is one
// that something else has stopped.
func (r *run) left(s shares.Survey, a *arrivals) []shares.Node {
	left := s.Where(func(n shares.Node) bool {
		a.running[n.Name] = a.running[n.Name] || n.State != shares.Missing
		a.arrived[n.Instance] = n.State == shares.Follows || (a.arrived[n.Instance] && n.State != shares.Waits)

		isInvolved := r.waited[n.Name] || n.Name == r.Status.Fleet.Name
		return a.running[n.Name] && !a.arrived[n.Instance] && (n.State != shares.Stopped || isInvolved)
	})

	var position string
	for _, n := range left {
		position += fmt.Sprint(n.Instance, " ", n.Applied, " ")
	}
	if position != a.position {
		a.position = position
		a.moved = time.Now()
	}
	return left
}

// findLate ends the run if a node waits with changes that no permit accounts for.
func (r *run) findLate(ctx context.Context, d shares.Division, a *arrivals) error {
	for _, n := range d.Owners() {
		if !r.result.Permitted {
			return r.waitsWithoutPermit(n)
		}
		if a.asked[n.Instance] {
			continue
		}

		a.asked[n.Instance] = true
		claim := shares.Claim{Node: n, Others: d.Others(n)}
		if key, _ := r.nodes.Unwritten(ctx, claim, d.Log.Created.UnixNano()); key != "" {
			return elsewhere(n, stillLacks(key))
		}
	}
	return nil
}

func (r *run) waitsWithoutPermit(n shares.Node) error {
	if n.Name == r.Status.Fleet.Name { // the bucket was lost after the run had begun, or only an audit shows the loss
		return refuse(notWaiting(r.Path))
	}
	return elsewhere(n, "the bucket has stopped that node, but not this one")
}

// findHeld ends the run if a node ignores the permit.
func (r *run) findHeld(ctx context.Context, left []shares.Node) error {
	isWaiting := func(n shares.Node) bool { return n.State == shares.Waits }
	if !r.result.Permitted || !slices.ContainsFunc(left, isWaiting) || r.permit.Checked == "" {
		return nil
	}
	checked, err := kv.ParseScope(r.permit.Checked)
	if err != nil {
		return err
	}

	holds, err := r.nodes.HeldBack(ctx, ahead.Permit{Log: r.permit.Log, Revision: r.permit.Revision, Checked: checked})
	if err != nil || len(holds.Held) == 0 {
		return err
	}
	return refuse(held(holds.Held))
}

// conclude ends a run after which no running node waits.
func (r *run) conclude(ctx context.Context, s shares.Survey) error {
	if err := r.checkAging(ctx, s); err != nil {
		return err
	}

	maxAge := s.Log.Retention.MaxAge
	hasOnlyWaited := r.result.Permitted && r.result.Plan == nil
	if hasOnlyWaited && 0 < maxAge && maxAge < agingTime {
		r.note("compare the nodes with "+command("verify", "--fleet", "--bucket", s.Log.Bucket),
			"with a max age of %v, rows may have aged out before every node had switched", maxAge)
	}
	followsAllKeys := func(n shares.Node) bool { return r.waited[n.Name] && n.Scope.IsAll() }
	if r.result.Plan != nil && !s.Permitted.Covers(kv.AllKeys()) && len(s.Where(followsAllKeys)) == 0 {
		r.note("if a node that is shut down follows other keys, start it and run the command there",
			"only the scopes of the running nodes were written back, and none of those has all keys")
	}
	if missing := s.In(shares.Missing); len(missing) > 0 {
		r.note("run the command again once they have started", "these nodes are missing: %s",
			nameList(shares.Names(missing)))
	}
	if stopped := s.In(shares.Stopped); len(stopped) > 0 {
		r.note("`fold status DIR` on each says why", "these nodes have stopped for another reason: %s",
			nameList(shares.Names(stopped)))
	}
	if err := r.noteNodes(ctx); err != nil {
		return err
	}

	if !r.result.Permitted && len(r.waited) == 0 {
		if s.Young {
			r.note("if NATS has just lost its data, run the command on a node from before that",
				"the list of nodes is only %v old, so it may lack some that have not reconnected",
				s.RosterAge.Round(time.Second))
		}
		r.result.Outcome = NotNeeded
		return nil
	}
	r.noteBucket(ctx)
	if err := r.awaitReady(ctx, s); err != nil {
		return err
	}
	r.result.Outcome = Recovered
	return nil
}

// awaitReady waits a while for the nodes that are still catching up after a permit. They are usually asking their peers
// for evicted rows, which may take long. The rows are back by now, so it fails only if the bucket is lost again.
func (r *run) awaitReady(ctx context.Context, s shares.Survey) error {
	if !r.result.Permitted || r.DryRun {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, readyTime)
	defer cancel()

	recovered := s.Log
	for {
		unready := shares.Names(s.Where(func(n shares.Node) bool { return n.CatchingUp }))
		if len(unready) == 0 {
			return nil
		}

		r.Operator.Step("waiting for " + nameList(unready))
		err := backoff.Sleep(ctx, surveyPause)
		if err == nil {
			s, err = r.nodes.Survey(ctx)
		}
		if isLost := errors.Is(err, kv.ErrBucketNotFound) || errors.Is(err, kv.ErrLogRewound); isLost {
			return fmt.Errorf("the bucket was lost again: %w", err)
		}
		if err != nil || ctx.Err() != nil {
			r.note("`fold status DIR` on each says what it is doing", "these nodes are not ready yet: %s",
				nameList(unready))
			return nil
		}
		if err := checkNotLostAgain(s.Log, recovered, recovered.Last); err != nil {
			return err
		}
	}
}

// noteNodes notes the nodes that report a loss, or a risk of one.
func (r *run) noteNodes(ctx context.Context) error {
	nodes, err := r.fleet.Nodes(ctx)
	if err != nil {
		return err
	}

	var further, unconfirmed []string
	for _, n := range nodes {
		if n.Further {
			further = append(further, n.Name)
		}
		if n.Unconfirmed {
			unconfirmed = append(unconfirmed, n.Name)
		}
	}

	if len(further) > 0 {
		r.note("see docs/guides/operating.md#take-rows-back-from-a-safety-copy",
			"these nodes appear to have had later changes, which only their safety copies still have: %s",
			nameList(further))
	}
	if len(unconfirmed) > 0 {
		r.note("see docs/guides/operating.md#foldunconfirmed",
			"these nodes can't rule out that they lack evicted rows: %s", nameList(unconfirmed))
	}
	return nil
}

// noteBucket notes what fold bucket check finds, since a new bucket may lack the settings of the lost one.
func (r *run) noteBucket(ctx context.Context) {
	r.Operator.Step("checking the bucket's settings")
	name := r.result.Bucket
	report, err := setup.Of(r.JS, name).Check(ctx, setup.Wanted{})
	if err != nil {
		r.note("run "+command("bucket", "check", name), "the bucket's settings were not checked: %v", err)
		return
	}
	for _, f := range report.Findings {
		r.note(f.Hint, "%s", f.Text)
	}

	if !r.wasFenced {
		return
	}
	const hint = "see docs/guides/fences.md"
	switch e, err := r.Bucket.Entry(ctx, kv.FenceKey(0)); {
	case err != nil || e.Op != kv.OpPut:
		r.note(hint, "the lost bucket had a fence, and this one has none, so a former writer can write again")
	case r.result.Plan != nil && r.result.Plan.Restored:
		r.note(hint, "the bucket may have the fencing token of its backup, with which a former writer can write again")
	}
}
