package partitions

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/testkit/natstest"
)

// Heal is an order in which the connections of a partition resume.
type Heal string

// The orders.
const (
	RaftLast  Heal = "raft-last" // the system account's route, which carries Raft, two seconds after the others
	Together  Heal = "together"  // all at once
	Staggered Heal = "staggered" // each direction of each connection at a moment of its own, as TCP retransmits
	Reset     Heal = "reset"     // all are closed with the bytes that they hold, and the servers dial again
	Kill      Heal = "kill"      // the server is killed instead of cut off, and starts again
)

// Heals returns all orders.
func Heals() []Heal { return []Heal{RaftLast, Together, Staggered, Reset, Kill} }

const (
	raftLag      = 2 * time.Second
	mostStagger  = 1600 * time.Millisecond
	healingTime  = raftLag + 500*time.Millisecond
	slowCommit   = 80 * time.Millisecond // added to a round trip
	electionTime = 12 * time.Second      // an election takes 4 to 9 s; a leader without a quorum lasts 10 to 20 s
	gatherTime   = 5 * time.Second
)

// fault is what the seed decides about one partition.
type fault struct {
	heal Heal
	gap  time.Duration // without a fault, before it
	// server is the one to cut off, or -1 for the cluster's meta leader, which answers reads for longest.
	server int
	// linger is how long the partition outlasts the elections. The majority's writes in that time make the deposed
	// leader stale.
	linger time.Duration
	// reconnect makes the clients that know all servers move to the next one after the elections.
	reconnect bool
	// slow delays the majority's route while the partition heals, so that a commit takes longer than a refusal.
	slow    bool
	stagger uint64 // the seed of the lags
}

// plan returns a function that gives the faults of a seed in turn. Each round has each order once. The first round
// begins with the first order, so that a short run has that one.
func plan(seed uint64, heals []Heal) func() fault {
	r := rand.New(rand.NewPCG(seed, 0))
	shuffled := func(heals []Heal) []Heal {
		heals = slices.Clone(heals)
		r.Shuffle(len(heals), func(i, j int) { heals[i], heals[j] = heals[j], heals[i] })
		return heals
	}
	round := append([]Heal{heals[0]}, shuffled(heals[1:])...)
	return func() fault {
		if len(round) == 0 {
			round = shuffled(heals)
		}
		f := fault{
			heal: round[0], gap: span(r, time.Second, 2*time.Second), server: oneOf(r, -1, -1, -1, 0, 1, 2),
			linger: span(r, 800*time.Millisecond, 2*time.Second), reconnect: r.IntN(2) == 0, slow: r.IntN(4) > 0,
			stagger: r.Uint64(),
		}
		round = round[1:]
		return f
	}
}

func span(r *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(r.Int64N(int64(most-least)))
}

func oneOf[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

// lags returns how long each flow stays stalled after the partition.
func (f fault) lags() func(natstest.Flow) time.Duration {
	var mu sync.Mutex
	r := rand.New(rand.NewPCG(f.stagger, 0))
	return func(flow natstest.Flow) time.Duration {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case f.heal == Staggered:
			return span(r, 0, mostStagger)
		case f.heal == RaftLast && flow.System:
			return raftLag
		}
		return 0
	}
}

// Partition is what one fault has brought about.
type Partition struct {
	Server      string // that was cut off
	Heal        Heal
	Cut, Healed time.Duration // since the start of the run
	// Deposed lists the streams that the server led, and for which the others elected a leader.
	Deposed []string
	// Windows lists the streams whose two leaders both answered a message that was sent while the partition healed.
	Windows []string
}

// String describes the partition in one line.
func (p Partition) String() string {
	return fmt.Sprintf("%.1f s to %.1f s: %s cut off, heal %s; %d stream leaders deposed, %d windows with two leaders",
		p.Cut.Seconds(), p.Healed.Seconds(), p.Server, p.Heal, len(p.Deposed), len(p.Windows))
}

// partition cuts off one server that leads the streams. It heals soon after the others have elected new leaders,
// before the deposed leader notices that it has no quorum.
func (w *world) partition(ctx context.Context, f fault) (Partition, error) {
	cut, led, err := w.gather(ctx, f.server)
	if err != nil {
		return Partition{}, err
	}
	pause(ctx, f.gap)
	p, majority := Partition{Server: serverName(cut), Heal: f.heal, Cut: w.now()}, others(cut)
	relays := slices.Concat(w.between(cut, majority[0]), w.between(cut, majority[1]))
	var resumes []func()
	lags := f.lags()
	for _, r := range relays {
		resumes = append(resumes, r.StallFlows(lags))
	}
	if f.heal == Kill {
		w.servers[cut].Kill()
	}
	p.Deposed = w.awaitElections(ctx, cut, led)
	if f.reconnect {
		for _, l := range w.loads {
			l.reconnect()
		}
	}
	pause(ctx, f.linger)

	if f.slow {
		for _, r := range w.between(majority[0], majority[1]) {
			r.DelayUploads(slowCommit)
			defer r.DelayUploads(0)
		}
	}
	p.Healed = w.now()
	for i, r := range relays {
		if f.heal == Reset || f.heal == Kill {
			r.Set(natstest.Carrying)
		}
		resumes[i]()
	}
	if f.heal == Kill {
		return p, w.restart(ctx, cut)
	}
	p.Windows, err = w.prober.windows(ctx, w.loads, healingTime)
	return p, errors.Join(err, ctx.Err())
}

// gather moves the leaders of all streams to a server, or to the meta leader for -1. It returns that server, and the
// streams that it leads. After gatherTime it settles for the leader of the first stream.
func (w *world) gather(ctx context.Context, server int) (_ int, led []string, err error) {
	for end := w.now() + gatherTime; ; pause(ctx, 300*time.Millisecond) {
		v, err := w.agree(ctx, w.streams()...)
		if err != nil {
			return 0, nil, err
		}
		late := w.now() > end
		if late {
			server = w.index(v.leaders[w.streams()[0]])
		} else if server < 0 {
			server = w.index(v.metaLeader)
		}
		elsewhere := func(stream string) bool { return v.leaders[stream] != serverName(server) }
		if led = slices.DeleteFunc(w.streams(), elsewhere); len(led) == len(w.loads) || late {
			return server, led, nil
		}
		for _, stream := range w.streams() {
			if elsewhere(stream) {
				w.stepDown(stream, server)
			}
		}
	}
}

// awaitElections waits for at most electionTime, and returns the streams that have a leader other than the server cut.
func (w *world) awaitElections(ctx context.Context, cut int, streams []string) (elected []string) {
	ctx, cancel := context.WithTimeout(ctx, electionTime)
	defer cancel()
	for len(elected) < len(streams) && pause(ctx, 100*time.Millisecond) {
		if v, err := w.view(ctx, others(cut)[0]); err == nil {
			elected = slices.DeleteFunc(slices.Clone(streams), func(s string) bool {
				return v.leaders[s] == "" || v.leaders[s] == serverName(cut)
			})
		}
	}
	return elected
}
