package trial

import (
	"context"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
)

// shortTTL is for a term or a session that is to run out.
const shortTTL = 8 * time.Second

// election is Lead or Elect.
type election func(ctx context.Context, db *edge, ttl time.Duration, work func(context.Context) error) error

func lead(ctx context.Context, db *edge, ttl time.Duration, work func(context.Context) error) error {
	return db.Lead(ctx, ttl, func(ctx context.Context, _ *fold.Term) error { return work(ctx) })
}

func elect(ctx context.Context, db *edge, ttl time.Duration, work func(context.Context) error) error {
	return db.Elect(ctx, "controller", ttl, work)
}

// candidate is a running call of an election.
type candidate struct {
	// won gets the context of its work, which returns only when finish is closed.
	won    chan context.Context
	finish chan struct{}
	cancel context.CancelFunc
}

func (t *trial) campaign(in election, db *edge, ttl time.Duration) candidate {
	ctx, cancel := context.WithCancel(t.ctx)
	c := candidate{won: make(chan context.Context, 1), finish: make(chan struct{}), cancel: cancel}
	go func() {
		_ = in(ctx, db, ttl, func(ctx context.Context) error { // an early error fails the wait for won
			offer(c.won, ctx)
			<-c.finish
			return nil
		})
	}()
	return c
}

// standBy starts a candidate on a new store, and waits until that has seen a leader.
func (t *trial) standBy(in election, store string, ttl time.Duration) candidate {
	db := t.open(store)
	c := t.campaign(in, db, ttl)
	t.until("the standby to see a leader", func() bool {
		elections := db.Status().Elections
		return len(elections) > 0 && elections[0].HasLeader
	})
	return c
}

// stopSlowLeader stops leaders whose work is slow to return. Their TTL is as long as a trial can be, so no term lapses.
func stopSlowLeader(t *trial) {
	t.allowBatches() // for the fence
	play := func(name string, in election, stop func(*edge, candidate)) {
		db := t.open(name + "-leader")
		leader := t.campaign(in, db, patience)
		work := receive(t, "a leader", leader.won)
		standby := t.standBy(in, name+"-standby", shortTTL)
		go stop(db, leader)
		receive(t, "the end of the work's context", work.Done())
		t.saw(record.WhileWorkReturns, "another leads: %t", t.within(2*chance, func() bool { return len(standby.won) > 0 }))
		close(leader.finish)
		receive(t, "the next leader", standby.won)
	}
	play("elect", elect, func(db *edge, _ candidate) { t.must(db.Close()) })
	play("lead", lead, func(_ *edge, c candidate) { c.cancel() })
}

// silenceLeader loses all that the leader of a named election sends.
func silenceLeader(t *trial) {
	link, silence := silenceable()
	db := open(t, t.connect(link), "leader", lifev1fold.Edge)
	work := receive(t, "a leader", t.campaign(elect, db, shortTTL).won)
	standby := t.standBy(elect, "standby", shortTTL)
	silence()
	receive(t, "the next leader", standby.won)
	const lateTimer = 100 * time.Millisecond
	t.saw(record.WhenAnotherWins, "ended: %t", t.within(lateTimer, func() bool { return work.Err() != nil }))
}

// electBehind writes a value while a candidate catches up with an earlier one, and so before it can win.
func electBehind(t *trial) {
	earlier, later := newGate("earlier"), newGate("later")
	db := t.open("node", stopAt(earlier, later))
	t.put("a", earlier.stamp)
	receive(t, "the hook", earlier.reached)
	c := t.campaign(elect, db, shortTTL)
	read := background(func() {
		receive(t, "a leader", c.won)
		t.saw(record.WhenWorkBegins, "row %s", t.read(db, "a"))
	})
	t.until("the candidate to wait for its fold", func() bool {
		elections := db.Status().Elections
		return len(elections) > 0 && elections[0].Role != "standby"
	})
	t.put("a", later.stamp)
	close(earlier.open)
	t.openLate(later)
	<-read
}

// silenceOwner loses all that the owner of a name sends. A rival tries to get the name all the time.
func silenceOwner(t *trial) {
	name := &lifev1.Tunnel{Process: record.Name, Id: "0"}
	rival := open(t, t.connect(), "rival", lifev1fold.Registry, fold.CreateBucket(fold.BucketConfig{}))
	session, err := rival.Node.OpenSession(t.ctx, patience, nil)
	t.must(err)

	link, silence := silenceable()
	owner := open(t, t.connect(link), "owner", lifev1fold.Registry)
	holds := make(chan context.Context, 1)
	_, err = owner.StartSession(shortTTL, func(ctx context.Context, s *fold.Session) error {
		_, err := owner.With(s).Tunnel.Create(ctx, name)
		if err == nil {
			offer(holds, ctx)
		}
		return err
	})
	t.must(err)
	hold := receive(t, "an owner", holds)
	silence()
	t.until("the rival to get the name", func() bool {
		_, err := rival.With(session).Tunnel.Create(t.ctx, name)
		return err == nil
	})
	t.saw(record.WhenTheNameIsTaken, "ended: %t", hold.Err() != nil)
}
