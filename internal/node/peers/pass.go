package peers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/internal/store/layout"
	share "github.com/typedfold/fold/internal/store/progress"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file chooses among the peers' offers, and takes their pages.

const (
	// fruitlessRounds is how often in a row an attempt asks for offers while a peer may exist, and no page comes.
	fruitlessRounds = 3
	// A page begins with firstPage bytes. It doubles while it takes less than quickPage, and is halved after slowPage,
	// so that it does not hold up the watch on a narrow link. Both count from the quickest page, since a smaller one
	// would not shorten a round trip.
	firstPage           = 32 << 10
	quickPage, slowPage = 200 * time.Millisecond, time.Second
)

var errSilence = errors.New("a node may have them, but does not answer")

// search is what a node remembers of its questions to the peers.
type search struct {
	// unexpired is the result of findUnexpired for the latest offers.
	unexpired []string
	// failure is why the last attempt has left rows that a peer may have, or nil. isAlone is true if none replied.
	failure error
	isAlone bool
	// offeredAt is the time of the last page, or else of the first offer. deniedAt is when the user was last not
	// allowed to ask.
	offeredAt, deniedAt time.Time
	// unfinished is a pass that another peer may continue, or nil.
	unfinished *paging
	// leftMarks has the number of unconfirmed rows after the pass with each kind of peer, for the loss up to asOf.
	leftMarks map[string]uint64
	asOf      uint64
	// accepted is the highest kept.Missed.Accepted of a peer that has no more to give.
	accepted uint64
	// passed has the prefixes of the finished passes.
	passed []string
}

// noteOffer records only the first offer, so that a peer that lags for good does not hold a new store for good.
func (s *search) noteOffer() {
	if s.offeredAt.IsZero() {
		s.offeredAt = time.Now()
	}
}

func (s *search) dropPass() {
	if s.unfinished != nil {
		s.unfinished.pass.Close()
		s.unfinished = nil
	}
}

func (n *node) peers() Peers {
	return Peers{Conn: n.JS.Conn(), Bucket: n.Bucket, Log: n.f.LogCreated()}
}

// covered returns the prefixes that a peer can supply. The peer needs to have a table itself only if some node may
// keep that table's expired rows. Otherwise the first node of a release that adds the table would find none.
func (x *filler) covered(o *kept.Offer) []string {
	tables, unexpired := slices.Clone(x.f.KeptTables()), x.search.unexpired
	if x.f.Status().AwaitsRows {
		unexpired = x.survey.unexpired
	}
	for i, t := range tables {
		tables[i].OutlivesTTLs = t.OutlivesTTLs && !slices.Contains(unexpired, t.Pattern)
	}
	hasTTLs := x.f.HasSeenTTL() || eviction.Of(x.f.Retention()).OnlyByTTL()
	return o.Covers(x.scope, tables, hasTTLs)
}

// findUnexpired returns the key patterns of the tables that some of the peers lack, and of which no node is known to
// keep an expired row. A released store may have such rows before their marker stands, so it checks its own too.
func (x *filler) findUnexpired(ctx context.Context, peers []*kept.Offer, log kv.LogInfo) (patterns []string) {
	tables := slices.DeleteFunc(slices.Clone(x.f.KeptTables()), func(t kept.Table) bool {
		lacksIt := func(peer *kept.Offer) bool { return !slices.Contains(peer.Kept, kept.Shape(t.Pattern)) }
		return !t.OutlivesTTLs || !slices.ContainsFunc(peers, lacksIt)
	})
	if len(tables) == 0 {
		return nil
	}

	within, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	r, err := x.readMarkers(within, log)
	if err != nil || r.IsDenied {
		return nil
	}
	for _, t := range tables {
		if len(r.Standing(t.Expired(), x.scope)) == 0 && !x.mayHaveRowWithTTL(ctx, t) {
			patterns = append(patterns, t.Pattern)
		}
	}
	return patterns
}

// mayHaveRowWithTTL reports whether the store has such a row of a table, or can't be read.
func (x *filler) mayHaveRowWithTTL(ctx context.Context, t kept.Table) (found bool) {
	snap, err := x.f.Store().Snapshot()
	if err != nil {
		return true
	}
	defer func() { _ = snap.Close() }()

	err = kept.EachRecord(ctx, snap, t.Prefix, "", func(storeKey, _ []byte) (bool, error) {
		key := store.NATSKey(storeKey)
		if !t.Owns(key) {
			return true, nil
		}
		life, _, err := layout.ReadLifetime(snap, key)
		found = life.Deadline != 0
		return !found, err
	})
	return found || err != nil
}

// sharedTables counts the node's tables that the peer keeps too.
func (x *filler) sharedTables(o *kept.Offer) (count int) {
	for _, t := range x.f.KeptTables() {
		if slices.Contains(o.Kept, kept.Shape(t.Pattern)) {
			count++
		}
	}
	return count
}

// coversAll reports whether the peer has the node's whole scope, and keeps all its tables.
func (x *filler) coversAll(o *kept.Offer) bool {
	return slices.Equal(x.covered(o), x.scope) && x.sharedTables(o) == len(x.f.KeptTables())
}

// wants reports whether any peer could help.
func (x *filler) wants(a *follower.Attempt) bool {
	s := x.f.Status()
	return a.UpTo(x.scope) != 0 || s.Unconfirmed > 0 || s.UnmarkedTo != 0 || a.PurgeSeen != 0 || a.SawPurge
}

// askPeers takes rows until no peer has more to offer. It fails only if the attempt can't go on.
func (x *filler) askPeers(ctx context.Context, a *follower.Attempt, log kv.LogInfo) error {
	s := &x.search
	if time.Since(s.deniedAt) < task.DeniedRetry {
		return nil
	}
	s.failure, s.isAlone, s.accepted = nil, true, 0
	if s.asOf != a.AsOf {
		s.asOf, s.leftMarks = a.AsOf, map[string]uint64{}
	}

	for fruitless := 0; fruitless < fruitlessRounds && x.wants(a); fruitless++ {
		sources, err := x.findSources(ctx, a, log)
		s.isAlone = s.isAlone && len(sources) == 0 && (err == nil || err == errSilence)
		for _, peer := range sources {
			if !x.isOfUse(a, peer) {
				x.noteAccepted(peer)
				continue
			}
			s.noteOffer()
			pages, failed := x.takeFrom(ctx, a, peer, log)
			if pages > 0 {
				fruitless, s.offeredAt = 0, time.Now()
			}
			err = cmp.Or(failed, err)
			if failed != nil || !a.IsCurrent() { // a worse peer must not go first
				break
			}
			x.noteAccepted(peer)
		}

		s.failure = err
		switch {
		case ctx.Err() != nil, errors.Is(err, follower.ErrInterrupted), errors.Is(err, follower.ErrStopped):
			return cmp.Or(ctx.Err(), err)
		case !x.JS.Conn().IsConnected():
			return follower.ErrInterrupted
		case isOutOfReach(err):
			s.deniedAt = time.Now()
			return nil
		case err == nil, x.isFirstNode(a, log): // it may be only a tool that listens to all subjects
			return nil
		}
	}
	if !x.wants(a) {
		s.failure = nil
	}
	return nil
}

func (x *filler) noteAccepted(peer *kept.Offer) {
	if slices.Equal(x.covered(peer), x.scope) {
		x.search.accepted = max(x.search.accepted, peer.Missed.Accepted)
	}
}

// findSources returns the peers, the best first. It may return some with the error for another.
func (x *filler) findSources(
	ctx context.Context, a *follower.Attempt, log kv.LogInfo,
) (sources []*kept.Offer, err error) {
	// A node that has never seen an eviction takes a log that no longer evicts for complete.
	mayBeMisled := func(o *kept.Offer) bool { return !o.SawEviction && !eviction.Of(log.Retention).Bounded() }
	isBest := func(o *kept.Offer) bool {
		isComplete := o.Doubt() == 0 && !mayBeMisled(o) && o.Peer != x.supplier.name
		return isComplete && x.coversAll(o)
	}

	ask := func() {
		var offers []*kept.Offer
		var end peerask.Ending
		offers, end, err = x.peers().offers(ctx, offerQuestion{Prefixes: x.scope, AsOf: a.AsOf}, isBest)
		if end == peerask.Silence && err == nil {
			err = errSilence
		}
		for _, o := range offers {
			if x.f.KeepsEvictedRows() {
				x.f.LearnDropped(o.Dropped)
			}
			switch {
			case o.Peer == x.supplier.name:
			case o.Error != "":
				err = errors.New(o.Error)
				x.search.noteOffer()
			case !mayBeMisled(o):
				sources = append(sources, o)
			}
		}
	}
	if x.f.Status().Filling {
		x.withoutListening(ask)
	} else {
		ask()
	}
	if !a.AwaitsRows {
		x.search.unexpired = x.findUnexpired(ctx, sources, log)
	}

	slices.SortStableFunc(sources, func(a, b *kept.Offer) int {
		return cmp.Or(
			cmp.Compare(a.Doubt(), b.Doubt()), cmp.Compare(a.Missed.Before, b.Missed.Before),
			cmp.Compare(x.sharedTables(b), x.sharedTables(a)),
		)
	})
	return sources, err
}

// kindOf returns a key of search.leftMarks.
func (x *filler) kindOf(peer *kept.Offer) string {
	return fmt.Sprint(peer.Doubt(), peer.Confirmation.Revision, x.covered(peer))
}

// isOfUse reports whether the store would have less doubt or more rows after a pass with a peer.
func (x *filler) isOfUse(a *follower.Attempt, peer *kept.Offer) bool {
	prefixes := x.covered(peer)
	if len(prefixes) == 0 || !x.wants(a) {
		return false
	}
	if !a.Missed.Equal(a.Filled(x.scope, prefixes, peer.Missed, a.AsOf)) {
		return true
	}

	// Gaps overstate what a store has missed, so a peer with the same gaps may still have rows that a new store lacks.
	s := x.f.Status()
	isUnasked := func(prefix string) bool {
		return a.Over(prefix).Before != 0 && !slices.Contains(x.search.passed, prefix)
	}
	if !s.Resumed && slices.ContainsFunc(prefixes, isUnasked) {
		return true
	}

	mayConfirm := (s.Unconfirmed > 0 || s.UnmarkedTo != 0) && !peer.Unconfirmed
	left, wasTried := x.search.leftMarks[x.kindOf(peer)]
	return (mayConfirm || a.EndsPurgeSeen(peer)) && (!wasTried || s.Unconfirmed > left)
}

// takeFrom runs a pass with a peer, or continues the unfinished one. It returns how many pages it has applied.
func (x *filler) takeFrom(
	ctx context.Context, a *follower.Attempt, peer *kept.Offer, log kv.LogInfo,
) (pages int, _ error) {
	s, prefixes := &x.search, x.covered(peer)
	p := s.unfinished
	if p == nil || !p.pass.MayContinue(a, peer, prefixes) {
		s.dropPass()
		pass, err := a.BeginPass(peer, prefixes, false)
		if err != nil {
			return 0, err
		}
		p = x.newPaging(pass, prefixes, log)
		if err := p.takeDeletes(ctx, peer); err != nil {
			pass.Close()
			return 0, err
		}
		s.unfinished = p
	}

	p.peer, pages = peer, p.pages
	err := p.run(ctx)
	if err == nil && !p.hasOwnRow && x.mayDenyRows(a, peer) {
		s.dropPass()
		return 0, nil
	}
	if err == nil {
		err = p.pass.Finish(ctx)
	}
	if err != nil {
		return p.pages - pages, err
	}

	s.dropPass()
	x.passes.Add(1)
	s.passed = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.passed, prefixes))))
	s.leftMarks[x.kindOf(peer)] = x.f.Status().Unconfirmed
	x.Logger.Info("fold: got the evicted rows from a peer", "bucket", x.Bucket, "written_rows", p.pass.Written,
		"deleted_rows", p.pass.Deleted, "took", time.Since(p.began).Round(time.Millisecond))
	if err = a.Refresh(ctx); err == nil && p.pass.MetAudit() && x.f.Status().Unconfirmed > 0 {
		more, err := x.takeFrom(ctx, a, peer, log)
		return p.pages - pages + more, err
	}
	return p.pages - pages, err
}

// mayDenyRows reports whether a peer proves nothing by listing no row of the node's tables. Another service may once
// have dropped them.
func (x *filler) mayDenyRows(a *follower.Attempt, peer *kept.Offer) bool {
	return a.AwaitsRows && x.survey.isMarked && x.sharedTables(peer) == 0
}

// paging is how far a pass has come.
type paging struct {
	*filler
	pass *follower.Pass
	peer *kept.Offer
	// next asks for the next page under the first of the prefixes that are left.
	next     kept.PageQuestion
	prefixes []string
	// bytes is the size of the next page.
	bytes, pages  int
	began, logged time.Time
	quickest      time.Duration
	// hasOwnRow is true once a page has listed a row of one of the node's kept tables.
	hasOwnRow bool
}

func (x *filler) newPaging(pass *follower.Pass, prefixes []string, log kv.LogInfo) *paging {
	p := &paging{filler: x, pass: pass, prefixes: prefixes, began: time.Now(), logged: time.Now()}
	p.next.UpTo, p.next.Values, p.next.ValuesAfter = pass.UpTo(prefixes), kept.SurelyEvicted(log), pass.AsOf
	if len(pass.Revisions) > 0 {
		p.next.ValuesAfter = pass.Revisions[0].After
	}
	if pass.ListsAll {
		p.next.UpTo = math.MaxUint64
	}
	return p
}

// takeDeletes takes the deletes that a peer with a doubt remembers.
func (p *paging) takeDeletes(ctx context.Context, peer *kept.Offer) error {
	p.peer = peer
	q := &kept.PageQuestion{Deletes: true}
	for more := peer.Missed.Deletes != kept.NoDeletes; more; more = q.After != "" {
		page, err := p.ask(ctx, q)
		if err == nil {
			err = p.pass.RecordDeletes(ctx, page)
		}
		if err != nil {
			return err
		}
		q.After = page.Last
	}
	return nil
}

// run takes the remaining pages.
func (p *paging) run(ctx context.Context) error {
	for len(p.prefixes) > 0 {
		p.next.Prefix = p.prefixes[0]
		page, bare, err := p.take(ctx, &p.next)
		if err == nil {
			err = p.takeKeys(ctx, bare)
		}
		if err != nil {
			return err
		}

		p.pages++
		p.hasOwnRow = p.hasOwnRow || slices.ContainsFunc(page.Rows, p.isOwn)
		p.next.After = page.Last
		if page.Last == "" {
			p.prefixes = p.prefixes[1:]
		}
		if time.Since(p.logged) >= share.LogEvery {
			p.logged = time.Now()
			p.Logger.Info("fold: getting the evicted rows from a peer",
				"bucket", p.Bucket, "written_rows", p.pass.Written)
		}
	}
	return nil
}

func (x *filler) isOwn(row kept.PageRow) bool {
	return slices.ContainsFunc(x.f.KeptTables(), func(t kept.Table) bool { return t.Owns(row.Key) })
}

// takeKeys takes the rows with some keys.
func (p *paging) takeKeys(ctx context.Context, keys []string) error {
	return askForKeys(keys, func(q *kept.PageQuestion) (*kept.Page, error) {
		page, _, err := p.take(ctx, q)
		return page, err
	})
}

// askForKeys calls ask with questions for some keys, until its pages have covered them all.
func askForKeys(keys []string, ask func(*kept.PageQuestion) (*kept.Page, error)) error {
	for len(keys) > 0 {
		q := &kept.PageQuestion{
			UpTo: math.MaxUint64, Keys: kept.FirstKeys(keys),
		}
		page, err := ask(q)
		if err != nil {
			return err
		}

		answered := q.KeysUpTo(page.Last)
		if answered == 0 {
			return fmt.Errorf("a peer's page ends with key %q, which it was not asked for", page.Last)
		}
		keys = keys[answered:]
	}
	return nil
}

// take asks for one page and applies it. bare is as for Pass.Settle.
func (p *paging) take(ctx context.Context, q *kept.PageQuestion) (page *kept.Page, bare []string, err error) {
	for err = follower.ErrAskAgain; errors.Is(err, follower.ErrAskAgain); {
		if page, err = p.ask(ctx, q); err == nil {
			bare, err = p.pass.Settle(ctx, q, page)
		}
	}
	return page, bare, err
}

// ask returns one page, and adapts the size of the next.
func (p *paging) ask(ctx context.Context, q *kept.PageQuestion) (*kept.Page, error) {
	p.bytes = min(max(p.bytes, firstPage), kept.LargestPage)
	q.AsOf, q.Bytes = p.pass.PageAsOf(), p.bytes
	began := time.Now()
	page, err := p.peers().page(ctx, p.peer.Peer, q)

	took := time.Since(began)
	p.quickest = min(cmp.Or(p.quickest, took), took)
	if took < p.quickest+quickPage {
		p.bytes *= 2
	} else if took > p.quickest+slowPage {
		p.bytes /= 2
	}
	return page, err
}
