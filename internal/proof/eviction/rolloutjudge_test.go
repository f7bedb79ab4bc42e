package eviction

import (
	"maps"
	"slices"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/foldhttp"
)

const (
	// pollTime is how long a node may take to read the bucket's state, and to act on it.
	pollTime = 15 * time.Second
	// fillTime is how long a node may take to get its rows from peers that are well.
	fillTime = 75 * time.Second
)

func ago(d time.Duration) time.Time { return time.Now().Add(-d) }

// look brings the ledger up to date, and judges every node. Virtual time stands still meanwhile.
func (r *rollout) look() {
	if r.js.Conn().IsConnected() {
		r.ledger.noteEvictions(testkit.Value(r.stream.Info(r.ctx)).State.FirstSeq)
	}
	synctest.Wait()
	for len(r.stored) > 0 {
		if v := r.ledger.record(<-r.stored); v != nil {
			r.judgeWrite(v)
		}
	}

	var started []*pod
	for _, p := range r.pods {
		wasReady := p.isReady
		r.observe(p)
		if p.isReady && !wasReady {
			started = append(started, p)
		}
	}
	for _, p := range r.pods {
		r.inherit(p)
	}
	for _, p := range started {
		r.note("%v", p)
		if p.isNew() {
			r.admit(p)
		}
	}

	for _, p := range r.pods {
		if p.isReady {
			r.closeGap(p)
			r.judgeRows(p)
			r.noteMarkers(p)
		}
		r.judgeProgress(p)
	}
	for _, p := range started {
		r.probe(p)
	}
}

// observe reads a node's status and rows. Whatever its doubt, a store may neither lose a row nor go back in time.
func (r *rollout) observe(p *pod) {
	run := p.process
	if !run.stopped && hasEnded(run.opened) && run.err != nil {
		r.fail("Open of %s returns %v before its context has ended, want it to wait", p.name, run.err)
	}
	if !p.isOpen() {
		return
	}

	before := p.rows
	p.status, p.rows = run.node.Status(), run.read(r.ctx)
	p.unconfirmed = run.readUnconfirmed(r.ctx)
	p.isReady = foldhttp.StaleOK(p.status) == nil
	for key, stamp := range before {
		if p.rows[key] == stamp {
			continue
		}
		if was := r.ledger.find(key, stamp); !r.hasReached(p, key, was.revision) {
			r.fail("%s now has %s at %s, want %v as before, or a later one", p.name, describe(p.rows[key]), key, was)
		}
	}
}

// hasReached reports whether a node serves the version that a key had at a revision, or a later one.
func (r *rollout) hasReached(p *pod, key string, revision uint64) bool {
	stamp := p.rows[key]
	return slices.ContainsFunc(r.ledger.since(key, revision), func(v *version) bool {
		return v.stamp == stamp || (stamp == "" && v.mayBeAbsent())
	})
}

// suppliers returns the peers of a node that may send it an area's rows, and have been able to since that time.
func (r *rollout) suppliers(p *pod, area string, since time.Time) (peers []*pod) {
	for _, peer := range r.pods {
		if peer != p && peer.maySupply() && peer.follows(area) && peer.servesSince(since) {
			peers = append(peers, peer)
		}
	}
	return peers
}

// isOffered reports whether such a peer serves the version.
func (r *rollout) isOffered(p *pod, v *version, since time.Time) bool {
	has := func(peer *pod) bool { return peer.rows[v.key] == v.stamp }
	return slices.ContainsFunc(r.suppliers(p, areaOf(v.key), since), has)
}

// inherit gives a node that asks for rows the excuses of each peer that may answer, and of each exporter, for the
// writes before its start.
func (r *rollout) inherit(p *pod) {
	if r.usesArtifacts(p) && p.maySupply() && !p.isNew() {
		maps.Copy(r.unexported, p.blind)
	}
	if !p.isNew() && !p.doubts() {
		return
	}
	for v := range r.unexported {
		if v.revision <= p.base {
			p.blind[v] = true
		}
	}
	for _, peer := range r.pods {
		if peer == p || !peer.maySupply() || peer.isNew() {
			continue
		}
		for v := range peer.blind {
			if v.revision <= p.base && peer.stores(areaOf(v.key)) {
				p.blind[v] = true
			}
		}
	}
}

// admit notes that a store is ready for the first time. It is excused for the evicted rows that it could not know of:
// there need not have been a marker, and no peer was sure to answer. An artifact ends the wait for a marker too, so it
// excuses the writes after it.
func (r *rollout) admit(p *pod) {
	p.firstReady = time.Now()
	r.met["new stores that became ready"]++
	if slices.ContainsFunc(p.awaits, p.follows) {
		r.met["of those, after a marker"]++
	}
	r.served = append(r.served, p.podKind)
	newest, isKnown := r.newestArtifact(p)
	mayHaveRestored := newest != 0 || !isKnown
	if p.artifact != 0 {
		r.met["of those, after an artifact"]++
	}

	for _, key := range r.ledger.keys {
		for _, v := range r.ledger.since(key, p.base) {
			hadToWait := slices.Contains(p.awaits, areaOf(key)) && !mayHaveRestored
			couldKnow := hadToWait || v.revision <= p.artifact || (p.mended.IsZero() && r.isOffered(p, v, p.began))
			if v.evicted.IsZero() || couldKnow {
				continue
			}
			p.blind[v] = true
			p.unfilled = p.unfilled || (p.follows(areaOf(key)) && p.rows[key] != v.stamp)
		}
	}
}

// noteMarkers marks the evicted rows that a node serves, if it must have written its marker by now. It can foresee an
// eviction by age, but not one by size.
func (r *rollout) noteMarkers(p *pod) {
	if !p.servesSince(ago(pollTime)) || time.Since(r.limitChanged) < pollTime {
		return
	}
	for key, stamp := range p.rows {
		v := r.ledger.latest(key)
		isKnown := !r.config.DiscardOld || time.Since(v.evicted) >= pollTime
		v.marked = v.marked || (v.stamp == stamp && !v.evicted.IsZero() && isKnown)
	}
}

// judgeRows compares a ready node's rows with the ledger, as of the revision that it claims or must have reached.
func (r *rollout) judgeRows(p *pod) {
	isSteady := p.steadySince(ago(pollTime))
	isRight := true
	for _, key := range r.ledger.keys {
		if !p.follows(areaOf(key)) {
			continue
		}
		revision := max(p.base, p.status.Settled)
		if v := r.ledger.latest(key); isSteady && time.Since(v.written) > pollTime {
			revision = max(revision, v.revision)
		}

		served := r.ledger.find(key, p.rows[key])
		switch {
		case served == nil:
			r.fail("%s has %s at %s, which nobody has stored", p.name, describe(p.rows[key]), key)
		case served.expiredFor(pollTime) && isSteady:
			r.fail("%s has %v at %s, want no row since its TTL has ended", p.name, served, key)
		case served.expiredFor(0), r.hasReached(p, key, revision):
		default:
			isRight = false
			r.judgeWrongRow(p, r.ledger.since(key, revision))
		}
	}

	if isRight && p.isWrong {
		r.met["nodes whose wrong rows were corrected"]++
	}
	p.isWrong = !isRight
	if isRight && isSteady && !p.doubts() {
		clear(p.blind)
		p.gaps = nil
	}
}

// judgeWrongRow takes the versions of a key that the node might have served, and does not.
func (r *rollout) judgeWrongRow(p *pod, wanted []*version) {
	key := wanted[0].key
	hadTimeToMark := !p.hasOpenGap() && time.Since(p.caughtUp) > pollTime
	var reason string
	switch {
	case !p.doubts():
		reason = "it reports no doubt"
	case !slices.ContainsFunc(wanted, func(v *version) bool { return p.blind[v] }):
		reason = "it reports a doubt, but neither it nor a peer has missed that write, so it had to get the row or wait"
	case p.rows[key] != "" && hadTimeToMark && !slices.Contains(p.unconfirmed, key):
		reason = "it reports a doubt, but not of that row"
	case r.mustBeHealed(p, areaOf(key)):
		reason = "each write has reached it or a peer that has been reachable for " + fillTime.String()
	case r.mustGet(p, wanted[len(wanted)-1]):
		reason = "a peer that has received the key's last write has been reachable for " + fillTime.String()
	default:
		r.met["looks at a wrong row that its node reports"]++
		return
	}
	r.fail("%s is ready and has %s at %s, want %v: %s", p.name, describe(p.rows[key]), key, wanted[0], reason)
}

// couldAsk reports whether a node has been able to ask its peers since that time.
func (r *rollout) couldAsk(p *pod, since time.Time) bool {
	return r.keepsRows && p.harm == unharmed && p.mended.Before(since) && p.firstReady.Before(since)
}

// canHeal reports whether each write of an area has reached a node, or a peer that has been well since that time.
func (r *rollout) canHeal(p *pod, area string, since time.Time) bool {
	peers := r.suppliers(p, area, since)
	isWhole := func(peer *pod) bool { return peer.lastDoubt.Before(since) && !peer.doubts() }
	return slices.ContainsFunc(peers, isWhole) || (len(peers) > 0 && r.sawAll(append(peers, p)))
}

// mustBeHealed reports whether a node has long been able to get all that it has missed of an area.
func (r *rollout) mustBeHealed(p *pod, area string) bool {
	return r.couldAsk(p, ago(fillTime)) && r.canHeal(p, area, ago(fillTime))
}

// mustGet reports whether a node has long been able to get one write from a peer, whatever else both have missed.
func (r *rollout) mustGet(p *pod, v *version) bool {
	since := ago(fillTime)
	hasReceived := func(peer *pod) bool { return !peer.mayHaveMissed(v.revision) && peer.rows[v.key] == v.stamp }
	return r.couldAsk(p, since) && v.written.Before(since) &&
		slices.ContainsFunc(r.suppliers(p, areaOf(v.key), since), hasReceived)
}

// mustStart reports whether a new store can get all its rows, from peers that have been well since that time.
func (r *rollout) mustStart(p *pod, since time.Time) bool {
	for _, area := range p.areas {
		hasFollowed := func(k podKind) bool { return k.follows(area) }
		hasHadTable := func(k podKind) bool { return k.follows(area) && !k.isScoped() }
		mayHaveMarker := r.keepsRows && slices.ContainsFunc(r.served, hasFollowed)
		// A marker for a whole table may stand for rows outside all scopes.
		needsTable := !p.isScoped() && slices.ContainsFunc(r.served, hasHadTable)

		hasRows := func(peer *pod) bool {
			lacks := func(v *version) bool { return peer.rows[v.key] != v.stamp }
			isFilled := !peer.unfilled || !slices.ContainsFunc(r.ledger.marked(area), lacks)
			return isFilled && !(needsTable && peer.isScoped())
		}
		if mayHaveMarker && !slices.ContainsFunc(r.suppliers(p, area, since), hasRows) {
			return false
		}
	}
	return true
}

// judgeProgress checks that a node starts, stays ready and loses its doubt when it can.
func (r *rollout) judgeProgress(p *pod) {
	if p.doubts() {
		p.lastDoubt = time.Now()
	}
	if p.isNew() {
		if since := ago(fillTime); p.steadySince(since) && r.mustStart(p, since) {
			r.fail("%s is not ready after %v beside peers that have its rows, want it ready", p.name, fillTime)
		}
		return
	}

	if !p.steadySince(ago(pollTime)) {
		return
	}
	if err := p.status.Ready(); !p.isReady || err != nil {
		r.fail("%s has served before and its link is well, but Ready returns %v, want nil", p.name, err)
	}
	staysDoubtful := func(area string) bool { return !r.mustBeHealed(p, area) }
	if p.status.Unconfirmed > 0 && !slices.ContainsFunc(p.areas, staysDoubtful) {
		r.fail("%s has %d unconfirmed rows after %v beside peers that have what it has missed, want none",
			p.name, p.status.Unconfirmed, fillTime)
	}
}

// judgeWrite checks a version that the bucket has just stored. The nodes' rows are still those from before it.
func (r *rollout) judgeWrite(v *version) {
	for _, p := range r.pods {
		if !p.steadySince(v.written) {
			p.blind[v] = true
		}
	}

	found, isConditional := r.premises.Load(v.stamp)
	if !isConditional {
		return
	}
	on, replaced := found.(premise), r.ledger.since(v.key, v.revision-1)[0]
	p := on.pod

	// A node can't know of a row that it has missed, unless a peer has offered it since the node came back.
	cameBack := p.began
	if p.mended.After(cameBack) {
		cameBack = p.mended
	}
	couldAsk := p.harm == unharmed && r.isOffered(p, replaced, cameBack)

	switch {
	case on.stamp == replaced.stamp:
		if !replaced.evicted.IsZero() && replaced.stamp != "" {
			r.met["conditional writes of an evicted row"]++
		}
	case v.written.Sub(on.began) > turnover/2: // a rival's write may have come and gone while a wire held this one
	case on.stamp == "" && on.began.Sub(r.limitAdded) < pollTime:
		r.met["writes that took a row for absent before their node knew of a limit"]++
	case on.stamp == "" && p.blind[replaced] && !couldAsk:
		r.note("%s takes %s for absent, since it has missed %v", p.name, v.key, replaced)
		r.met["writes that took an unknowable row for absent"]++
	default:
		r.fail("a conditional write of %s by %s rests on %s and is stored as revision %d, want it to rest on %v",
			v.key, p.name, describe(on.stamp), v.revision, replaced)
	}
}
