package unique

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// reserverGrace is how long a rival waits for the row of a reservation, before it cancels that row's claim.
	reserverGrace = 500 * time.Millisecond
	// maxRequests limits the concurrent probes and markers of one write.
	maxRequests = 1024
	// A batch with a Match and over fewClaims new values waits until the last epoch's messages have arrived, since it
	// may have no room for their markers.
	fewClaims = 16
)

// Want is a value that a write needs a claim for.
type Want struct {
	Key, Tuple string
	// AsShare asks for a reservation for all puts of the row.
	AsShare bool
}

// Options describe an attempt.
type Options struct {
	// IsContested is true if a claim of an earlier attempt has failed.
	IsContested bool
	// Match, if not nil, is the last revision that a batch expects. Any other message would fail the batch, so its
	// markers must be part of it.
	Match *uint64
}

// Attempt gets the claims for one attempt at a write. The caller checks the values between Begin and Claim.
type Attempt struct {
	// Head is the state of the log that the check must cover.
	Head kv.LogInfo
	// Unclaimed is a revision up to which the chains have no message. A caller that can't see the whole table must at
	// least check the messages after it.
	Unclaimed uint64
	// IsBlocked is true if another's reservation is in the way. The check may still find a reason to give up.
	IsBlocked bool

	Options
	memo    *Memo
	clock   *clock
	takings []*taking
	rows    map[string]bucket.Claim
	until   time.Time
	// isBlind is true if the chains can't be followed, so that the write has to go without claims.
	isBlind bool
	// isReserved is true once all reservations are stored, ahead of the write.
	isReserved bool
}

// taking is one claim.
type taking struct {
	Want
	chain Chain
	position
	link bucket.Link // of the last message
	// note is that of its reservation, or is empty if the claim is on the row.
	note     string
	isReused bool
}

func (t *taking) id() string { return t.chain.After(t.last) }

// Begin finds the claims. Unless the attempt is contested, it takes each for the first of its chain, and sends at most
// one request in each epoch.
func (m *Memo) Begin(ctx context.Context, wants []Want, o Options) (*Attempt, error) {
	c, err := m.clockFor(ctx, len(wants), o.Match)
	if err != nil {
		return nil, err
	}
	a := &Attempt{Head: c.head, Unclaimed: c.head.Last, Options: o, memo: m, clock: c}
	a.addTakings(wants)

	needsShare := slices.ContainsFunc(wants, func(w Want) bool { return w.AsShare })
	// While a replica is silent, it may be impossible to prove that a refused row is not stored. A probe needs no
	// proof.
	if !o.IsContested && !needsShare && !m.log.MayHaveTwoLeaders() {
		a.assignRows()
		return a, nil
	}
	return a, a.followChains(ctx)
}

// clockFor returns a recent clock for a write with some claims.
func (m *Memo) clockFor(ctx context.Context, claims int, match *uint64) (*clock, error) {
	c, err := m.recentClock(ctx, match)
	if err != nil || claims <= fewClaims || match == nil {
		return c, err
	}
	now := c.now()
	epoch := m.epochs.At(now)
	wait := m.epochs.Start(epoch).Add(m.epochs.Flight()).Sub(now)
	deadline, isBounded := ctx.Deadline()
	if epoch == m.epochs.Oldest(now) || (isBounded && time.Until(deadline) < 2*wait) {
		return c, nil
	}
	if err := backoff.Sleep(ctx, wait); err != nil {
		return nil, err
	}
	return m.recentClock(ctx, match)
}

// CheckCurrent is for a writer that goes by what it remembers of a table, and that no node tells of a re-created bucket
// or a new stream leader. It returns bucket.ErrClaimed if the write must begin again.
func (a *Attempt) CheckCurrent(ctx context.Context) error {
	m := a.memo
	if err := cmp.Or(m.log.RenewTerms(ctx), m.checkTerms()); err != nil || a.clock.leader == m.log.Leader() {
		return err
	}
	return bucket.ErrClaimed
}

// addTakings adds each value's claim in the present epoch, and in the last one unless the head has all its messages.
func (a *Attempt) addTakings(wants []Want) {
	epochs, now := a.memo.epochs, a.clock.now()
	present := epochs.At(now)
	oldest := max(epochs.Oldest(a.Head.ServerTime), present-1)
	end := epochs.Start(present + 1)
	if oldest < present { // the leader soon forgets that chain
		end = epochs.Start(present).Add(2 * epochs.Flight())
	}
	a.until = time.Now().Add(end.Sub(now))
	for _, want := range wants {
		for epoch := oldest; epoch <= present; epoch++ {
			a.takings = append(a.takings, &taking{Want: want, chain: epochs.Chain(a.memo.bucket, want.Tuple, epoch)})
		}
	}

	// With one order for all writers, two of them don't each get a value that the other one waits for.
	slices.SortStableFunc(a.takings, func(x, y *taking) int { return bytes.Compare(x.chain[:], y.chain[:]) })
	a.takings = slices.CompactFunc(a.takings, func(x, y *taking) bool { return x.chain == y.chain })
}

// assignRows gives each row's message the last of its claims, and the others their notes.
func (a *Attempt) assignRows() {
	a.rows = make(map[string]bucket.Claim, len(a.takings))
	for _, t := range slices.Backward(a.takings) {
		row := a.rows[t.Key]
		switch {
		case t.AsShare:
			t.note = ShareNote(t.Key)
		case row.ID == "":
			row.ID = t.id()
		default:
			t.note = row.ID
		}
		a.rows[t.Key] = row
	}
}

// followChains finds the end of each chain, and a head that has all rows which those chains have let in.
func (a *Attempt) followChains(ctx context.Context) error {
	err := each(a.takings, func(t *taking) error { return a.follow(ctx, t) })
	if err == nil {
		a.spreadShares()
		a.assignRows()
		err = a.judgeLinks(ctx)
	}
	a.isBlind = errors.Is(err, bucket.ErrNoMarkers)
	if err != nil && !a.isBlind {
		return err
	}

	isEmpty := !a.isBlind
	for _, t := range a.takings {
		if t.first != 0 {
			isEmpty, a.Unclaimed = false, min(a.Unclaimed, t.first-1)
		}
	}
	if isEmpty {
		return nil
	}
	a.Head, err = a.memo.readHead(ctx, a.Match) // last, so that it has the rows of reservations that have ended
	return err
}

// spreadShares makes a value's claims shares in both epochs if one is, since later puts rely on both.
func (a *Attempt) spreadShares() {
	isShared := map[Want]bool{}
	for _, t := range a.takings {
		if t.AsShare {
			isShared[Want{Key: t.Key, Tuple: t.Tuple}] = true
		}
	}
	for _, t := range a.takings {
		t.AsShare = isShared[Want{Key: t.Key, Tuple: t.Tuple}]
	}
}

// follow finds the last message of a chain. It skips the part that this process knows.
func (a *Attempt) follow(ctx context.Context, t *taking) error {
	for {
		id := t.id()
		next, err := a.memo.log.Probe(ctx, id)
		if err != nil {
			return err
		}
		if next == 0 {
			break
		}
		if t.first != 0 {
			t.position = position{first: t.first, last: next, lastID: id}
			continue
		}
		t.position = a.memo.position(t.chain)
		if t.first != next {
			t.position = position{first: next, last: next, lastID: id}
		}
	}
	if t.last == 0 {
		return nil
	}

	a.memo.notePosition(t.chain, t.position)
	t.link = t.own
	if t.link.Note == "" && !a.memo.isRow(t.lastID) {
		var err error
		if t.link, err = a.memo.log.Link(ctx, t.last, t.chain.Stripe()); err != nil {
			return err
		}
	}
	t.AsShare = t.AsShare || a.memo.epochs.MustShare(t.link, t.Key, a.clock.now())
	return nil
}

// judgeLinks sets IsBlocked if a row may yet follow the last message of a chain.
func (a *Attempt) judgeLinks(ctx context.Context) error {
	err := each(a.takings, func(t *taking) error {
		switch a.memo.epochs.Judge(t.link, t.note, a.clock.now()) {
		case Reuse:
			if !t.ownSent.IsZero() { // it may have been stored long before its acknowledgement came
				t.link.Time = t.ownSent
			}
			t.isReused = a.memo.epochs.Judge(t.link, t.note, a.clock.now()) == Reuse
		case Wait:
			return a.settleGone(ctx, t)
		case SettleRow:
			return a.settleRow(ctx, t.link)
		}
		return nil
	})
	if a.IsBlocked = err == errBlocked; a.IsBlocked {
		return nil
	}
	return err
}

var errBlocked = errors.New("the value is reserved")

// settleRow returns nil once the row of a reservation is stored, or can no longer be.
func (a *Attempt) settleRow(ctx context.Context, reservation bucket.Link) error {
	log := a.memo.log
	if stored, err := log.Probe(ctx, reservation.Note); stored != 0 || err != nil {
		return err
	}
	if a.clock.now().Sub(reservation.Time) < reserverGrace {
		return errBlocked
	}
	_, err := log.Reserve(ctx, bucket.Reservation{ID: reservation.Note, Stripe: Stripes})
	if errors.Is(err, bucket.ErrClaimed) {
		return nil
	}
	return err
}

// Claim stores the reservations, and returns the claims. Its error is bucket.ErrClaimed if a rival was first.
func (a *Attempt) Claim(ctx context.Context) (*bucket.Claims, error) {
	if a.isBlind {
		return &bucket.Claims{Rows: map[string]bucket.Claim{}}, nil
	}

	claims, lease := &bucket.Claims{Rows: a.rows}, a.memo.epochs.Lease()
	var unreserved []*taking
	for _, t := range a.takings {
		switch {
		case t.note == "":
		case t.isReused:
			a.endAfter(lease - a.clock.now().Sub(t.link.Time))
		case a.Match != nil:
			claims.Inside = append(claims.Inside, t.reservation())
		default:
			unreserved = append(unreserved, t)
		}
	}
	if len(unreserved) > 0 {
		a.endAfter(lease)
	}

	err := a.reserve(ctx, unreserved)
	if err != nil && !errors.Is(err, bucket.ErrNoMarkers) { // the claims on the rows are better than none
		return nil, err
	}
	a.isReserved = a.Match == nil && err == nil
	claims.Until = a.until
	return claims, nil
}

// NoteStored lets later puts use the attempt's shares without a check. That has to wait until the write is stored,
// since its own check leaves out the other rows that it writes, and lets a write pass that the bucket will refuse.
func (a *Attempt) NoteStored() {
	a.noteReservers()
	for _, t := range a.takings {
		if t.AsShare && a.isReserved {
			a.memo.noteShare(t.Key, t.Tuple, a.until)
		}
	}
}

// HasShares reports whether any claim is a share.
func (a *Attempt) HasShares() bool {
	return slices.ContainsFunc(a.takings, func(t *taking) bool { return t.AsShare })
}

func (a *Attempt) endAfter(d time.Duration) {
	if until := time.Now().Add(d); until.Before(a.until) {
		a.until = until
	}
}

func (t *taking) reservation() bucket.Reservation {
	return bucket.Reservation{ID: t.id(), Stripe: t.chain.Stripe(), Note: t.note}
}

// reserve stores markers. In a contest, a few of them go one after the other, in the order that all writers have.
func (a *Attempt) reserve(ctx context.Context, takings []*taking) error {
	sent := a.clock.now()
	store := func(t *taking) error {
		revision, err := a.memo.log.Reserve(ctx, t.reservation())
		if err == nil {
			own := bucket.Link{Note: t.note, Time: a.clock.now()}
			reached := position{first: cmp.Or(t.first, revision), last: revision, own: own, ownSent: sent}
			a.memo.notePosition(t.chain, reached)
		}
		return err
	}
	if !a.IsContested || len(takings) > fewClaims {
		return each(takings, store)
	}
	for _, t := range takings {
		if err := store(t); err != nil {
			return err
		}
	}
	return nil
}

// each calls do concurrently, and returns the first error.
func each(takings []*taking, do func(*taking) error) error {
	if len(takings) == 1 {
		return do(takings[0])
	}
	var calls errgroup.Group
	calls.SetLimit(maxRequests)
	for _, t := range takings {
		calls.Go(func() error { return do(t) })
	}
	return calls.Wait()
}
