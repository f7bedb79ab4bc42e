package eviction

import (
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
)

// haltTime is how long a new store that may never get its rows is watched. It outlasts the timeouts of a request.
const haltTime = 40 * time.Second

func (r *rollout) play() {
	defer r.close()
	r.writeFirstRows()
	for i, s := range r.steps {
		r.note("step %d: %s", i+1, s.move)
		r.take(s)
		r.awaitStarts()
	}

	r.settle()
	r.writeKeptRows()
	r.met["virtual minutes"] += int(time.Since(r.began).Minutes())
}

// settle gives the nodes the time in which they must heal.
func (r *rollout) settle() {
	r.note("the fleet settles")
	r.pass(pollTime)
	r.until(recoveryTime+fillTime, func() bool { return !slices.ContainsFunc(r.pods, r.mayStillHeal) })
}

// mayStillHeal reports whether waiting can change the verdict on a node.
func (r *rollout) mayStillHeal(p *pod) bool {
	canHeal := func(area string) bool { return r.canHeal(p, area, time.Now().Add(recoveryTime)) }
	isWhole := func(peer *pod) bool { return peer.maySupply() && !peer.doubts() }
	needsHealing := p.isWrong || p.status.Unconfirmed > 0
	return p.status.Ready() != nil || (p.doubts() && slices.ContainsFunc(r.pods, isWhole)) ||
		(needsHealing && slices.ContainsFunc(p.areas, canHeal))
}

func (r *rollout) take(s plotStep) {
	switch s.move {
	case linger:
		r.pass(turnover + time.Duration(r.dice.IntN(25))*time.Second)
	case addLimit, raiseLimit, removeLimit:
		r.changeLimit(s.move)
	case disturb:
		r.strike(s.fault, slices.Clone(r.pods))
		r.awaitStarts()
		if s.fault.victims == onePeer && !r.dice.oneIn(4) { // otherwise the next rollout begins beside its doubt
			r.settle()
		}
	case takeTurns:
		r.takeTurns()
	default:
		r.replace(s)
	}
}

// takeTurns has the first node miss some evicted writes, and the other nodes later ones. They never run side by side in
// between, so each has a doubt in the end, although some node has seen every write.
func (r *rollout) takeTurns() {
	if len(r.pods) < 2 {
		return
	}
	first, others := r.pods[0], slices.Clone(r.pods[1:])
	// The second turn undoes the first: it deletes the row that was put, and puts the one that was deleted.
	change := func(put, deleted string) {
		for _, area := range itemAreas {
			r.put(area+put, nil)
			r.delete(area + deleted)
		}
	}

	r.sendAway(first)
	change(coldIDs[0], coldIDs[1])
	r.put(itemAreas[0]+coldIDs[2], nil)
	r.delete(itemAreas[1] + coldIDs[2])
	r.pass(turnsFault)

	// Wide gaps would overlap in any write that comes during the change of turns.
	r.isQuiet = r.hasWideGaps()
	isBehind := func(p *pod) bool { return r.isQuiet && p.status.Settled < r.ledger.last }
	r.until(pollTime, func() bool { return !slices.ContainsFunc(others, isBehind) })
	for _, p := range others {
		r.sendAway(p)
	}
	r.mend(first)
	r.until(recoveryTime, func() bool { return !r.isQuiet || !first.hasOpenGap() })
	r.isQuiet = false

	change(coldIDs[1], coldIDs[0])
	r.delete(itemAreas[2] + coldIDs[2])
	r.pass(turnsFault)
	r.endFault()
	r.awaitStarts()
	r.until(recoveryTime, func() bool { return !slices.ContainsFunc(r.pods, (*pod).hasOpenGap) })
	if first.lastDoubt.After(first.mended) && r.sawAll(r.pods) {
		r.met["fleets that had to heal after turns"]++
	}
	r.settle()
}

// sendAway begins an absence that the node's store outlasts.
func (r *rollout) sendAway(p *pod) {
	h := oneOf(r.dice, killed, paused, severed)
	if h == killed && p.inMemory {
		h = severed
	}
	r.look()
	r.hurt(p, h)
}

// changeLimit first lets all nodes catch up, since one that is away can't tell what an earlier limit has evicted.
func (r *rollout) changeLimit(m move) {
	isAway := func(p *pod) bool { return !p.steadySince(time.Now()) }
	r.until(recoveryTime, func() bool { return !slices.ContainsFunc(r.pods, isAway) })

	change := func(config *jetstream.StreamConfig) {
		switch m {
		case addLimit:
			config.MaxAge, r.keepsRows, r.limitAdded = turnover, true, time.Now()
			config.Duplicates = min(config.Duplicates, turnover)
		case raiseLimit:
			config.MaxAge *= 3
			config.MaxBytes = max(3*config.MaxBytes, -1)
		case removeLimit:
			config.MaxAge, config.MaxBytes, config.Discard = 0, -1, jetstream.DiscardNew
			r.config.DiscardOld = false
		}
	}
	r.configure(r.origin(), change)
	if r.mirrored {
		r.configure(rolloutBucket, change)
	}
	r.limitChanged = time.Now()
	r.pass(oneOf(r.dice, time.Second, pollTime+tick))
}

// replace plays a step with new nodes. As in Kubernetes, a rollout goes no further than a node that is not ready.
func (r *rollout) replace(s plotStep) {
	old := slices.Clone(r.pods)
	retire := func(from, to int) {
		for _, p := range old[min(from, len(old)):min(to, len(old))] {
			r.remove(p)
		}
	}

	switch f := s.fault; {
	case f.harm == unharmed:
	case f.offset < 0:
		r.strike(f, old)
		r.pass(-f.offset)
	default:
		r.after(f.offset, func() { r.strike(f, old) })
	}

	if s.move == loseAll {
		for _, p := range old {
			p.process.wire.cut()
		}
		retire(0, len(old))
	}

	if s.move == surgeOne || s.move == stopFirst {
		for i, kind := range s.kinds {
			if s.move == stopFirst && len(r.pods) > 1 {
				retire(i, i+1)
			}
			if !r.start(kind) {
				return
			}
			retire(i, i+1)
		}
	} else if !r.start(s.kinds...) || s.move == scaleUp {
		return
	}
	retire(0, len(old))
	r.met["rollouts that finished"]++
}

// start adds nodes, and reports whether all of them become ready. It returns as soon as they are, also during a fault.
func (r *rollout) start(kinds ...podKind) bool {
	var added []*pod
	for _, kind := range kinds {
		added = append(added, r.addPod(kind))
	}

	allReady := func() bool { return !slices.ContainsFunc(added, (*pod).isNew) }
	r.until(time.Hour, func() bool { return allReady() || r.next == nil })
	if !allReady() {
		r.awaitStarts()
	}
	return allReady()
}

// awaitStarts waits for the end of the fault, and until each new store is ready or has halted.
func (r *rollout) awaitStarts() {
	r.until(time.Hour, func() bool { return r.next == nil })

	isRestarting := func(p *pod) bool { return !p.isNew() && !p.isReady }
	r.until(time.Hour, func() bool { return !slices.ContainsFunc(r.pods, isRestarting) })
	r.until(haltTime, func() bool { return !slices.ContainsFunc(r.pods, (*pod).isNew) })

	// judgeProgress ends this wait if a store stays new.
	mustStart := func(p *pod) bool { return p.isNew() && r.mustStart(p, time.Now().Add(recoveryTime)) }
	if !r.until(time.Hour, func() bool { return !slices.ContainsFunc(r.pods, mustStart) }) {
		r.fail("a new node is neither ready nor judged after an hour")
	}

	for _, p := range slices.Clone(r.pods) {
		if p.isNew() {
			r.giveUp(p)
		}
	}
}

// giveUp ends the context of a node that waits for rows which nobody may supply.
func (r *rollout) giveUp(p *pod) {
	r.note("%s has halted", p.name)
	r.met["new stores that halted"]++
	run := p.process
	wasWaiting := !hasEnded(run.opened)
	r.remove(p)
	if !r.until(time.Minute, func() bool { return hasEnded(run.opened) }) {
		r.fail("Open of %s has not returned a minute after its context ended", p.name)
	}
	if wasWaiting && fold.Hint(run.err) == "" {
		r.fail("Open of %s returns %v when its context ends, want an error with a hint", p.name, run.err)
	}
}

// writeKeptRows checks that each node without a doubt can change an evicted row.
func (r *rollout) writeKeptRows() {
	for i, p := range r.pods {
		key := p.areas[0] + coldIDs[i%len(coldIDs)]
		if !p.writes(key) || p.doubts() {
			continue
		}
		err := r.mutate(p, p.process.items, key)
		r.look()
		if err != nil {
			r.fail("Mutate of %s on %s, which reports no doubt, returns %v, want nil", key, p.name, err)
		}
	}
}
