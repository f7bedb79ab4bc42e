package eviction

import (
	"slices"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

const (
	// slowDelay is that of each direction of a slow wire.
	slowDelay = 1500 * time.Millisecond
	// recoveryTime is how long a node may take after a fault to follow the bucket and answer its peers again.
	recoveryTime = 45 * time.Second
)

// strike begins a fault, and schedules its end. old has the nodes from before the step.
func (r *rollout) strike(f fault, old []*pod) {
	r.look()
	var hit []*pod
	for _, p := range r.pods {
		isOld := slices.Contains(old, p)
		if f.victims == everyPod || isOld == (f.victims != newPods) {
			hit = append(hit, p)
		}
	}
	if f.victims == onePeer && len(hit) > 0 {
		hit = []*pod{oneOf(r.dice, hit...)}
	}

	for _, p := range hit {
		r.hurt(p, f.harm)
	}
	if f.victims == everyPod && f.harm != killed {
		r.outage = f.harm
	}
	if f.harm == serverDown {
		r.look()
		r.js.Conn().Close()
		r.server.Stop()
	}
	r.after(f.lasts, r.endFault)
}

func (r *rollout) hurt(p *pod, h harm) {
	r.note("%s is %s", p.name, h)
	p.harm = h
	p.openGap()
	for _, versions := range r.ledger.versions {
		for _, v := range versions {
			if mayBeInFlight := time.Since(v.written) < time.Second; mayBeInFlight {
				p.blind[v] = true
			}
		}
	}

	w := p.process.wire
	switch h {
	case slowed:
		w.open(slowDelay)
	case paused:
		w.pause()
	case killed:
		w.cut()
		p.halt()
	default:
		w.cut()
	}
}

func (r *rollout) endFault() {
	r.note("the fault ends")
	if r.outage == serverDown {
		testkit.Must(r.t, r.server.Restart())
		r.js = r.connectAdmin()
		r.join()
		r.awaitMirror()
	}
	r.outage = unharmed
	r.look()

	for _, p := range slices.Clone(r.pods) {
		r.mend(p)
	}
	synctest.Wait()
}

// mend ends the harm to a node, if it has one.
func (r *rollout) mend(p *pod) {
	was := p.harm
	if was == unharmed {
		return
	}
	p.harm, p.mended, p.steadyFrom, p.owes = unharmed, time.Now(), time.Now().Add(recoveryTime), r.ledger.last

	switch {
	case was != killed:
		p.process.wire.open(p.latency)
		r.probe(p)
	case p.inMemory:
		r.remove(p)
		r.addPod(p.podKind)
	default:
		r.launch(p)
	}
}
