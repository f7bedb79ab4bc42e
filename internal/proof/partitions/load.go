package partitions

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/proof/partitions/judge"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// Workload is a kind of clients. Each has a stream of its own.
type Workload string

// The workloads.
const (
	Registers    Workload = "registers"    // nodes that write and read a few rows
	Fenced       Workload = "fenced"       // the same with tokens, while they take over from each other
	Uniques      Workload = "uniques"      // writers that contend for a few unique values
	Transactions Workload = "transactions" // the same writers, with transactions over a few rows
	Names        Workload = "names"        // sessions that contend for a few held rows
	Appends      Workload = "appends"      // appends and fences through nova servers
)

// Workloads returns all workloads.
func Workloads() []Workload {
	return []Workload{Registers, Fenced, Uniques, Transactions, Names, Appends}
}

// leastServer has the first release of nats-server for each workload that does not run on all.
var leastServer = map[Workload]natstest.Version{Fenced: "2.12.0", Uniques: natstest.V212, Transactions: natstest.V212}

func (w Workload) runsOn(server natstest.Version) bool {
	return slices.Compare(numbers(server), numbers(leastServer[w])) >= 0
}

// numbers returns the three parts of a version, with 0 for a missing one.
func numbers(v natstest.Version) []int {
	n := make([]int, 3)
	_, _ = fmt.Sscanf(string(v), "%d.%d.%d", &n[0], &n[1], &n[2])
	return n
}

// load is the clients of a workload.
type load interface {
	// start creates the stream and the clients. The caller must call close, also after an error.
	start(ctx context.Context, w *world) error
	close()
	// stream returns the JetStream stream's name, and subject one of its subjects.
	stream() string
	subject() string
	pace() pace
	// call makes one call through a client, and records it.
	call(ctx context.Context, client int, verb judge.Verb, r *rand.Rand) *judge.Call
	// reconnect makes the clients that know all servers move to the next one.
	reconnect()
	// entries decodes the stream's messages.
	entries([]message) ([]judge.Entry, error)
	history() []*judge.Call
}

// pace says what the clients of a load do.
type pace struct {
	clients  int
	verbs    []judge.Verb  // to draw from; the first is an unconditional write
	every    time.Duration // the mean time between two calls of a client
	inFlight int           // the most calls of a client at once
	takeover time.Duration // the mean time between two fences, or 0 for none
}

// drive makes random calls until stop ends, and waits for those in flight.
func drive(ctx, stop context.Context, l load, seed uint64) {
	p := l.pace()
	var wg sync.WaitGroup
	defer wg.Wait()
	offer := func(source int, every time.Duration, most int, pick func(*rand.Rand) (int, judge.Verb)) {
		r, busy := rand.New(rand.NewPCG(seed, uint64(1+source))), make(chan struct{}, most)
		for pause(stop, time.Duration(r.ExpFloat64()*float64(every))) {
			own := rand.New(rand.NewPCG(r.Uint64(), 0))
			select {
			case busy <- struct{}{}:
			default:
				continue
			}
			wg.Go(func() {
				defer func() { <-busy }()
				// Short timeouts free the client for the moment of healing, and long ones let retries cross it.
				timeout := oneOf[time.Duration](own, 800, 800, 2000, 7000) * time.Millisecond
				ctx, cancel := context.WithTimeout(ctx, timeout)
				defer cancel()
				client, verb := pick(own)
				l.call(ctx, client, verb, own)
			})
		}
	}
	for i := range p.clients {
		pick := func(r *rand.Rand) (int, judge.Verb) { return i, oneOf(r, p.verbs...) }
		wg.Go(func() { offer(i, p.every, p.inFlight, pick) })
	}
	if p.takeover > 0 {
		offer(p.clients, p.takeover, 2, func(r *rand.Rand) (int, judge.Verb) { return r.IntN(p.clients), judge.Fence })
	}
}

// writeThroughAll waits until each client has written. A run in which every call fails would otherwise pass.
func writeThroughAll(ctx context.Context, l load) error {
	p, r := l.pace(), rand.New(rand.NewPCG(0, 0))
	for client := range p.clients {
		err := retry(ctx, func(ctx context.Context) error {
			c := l.call(ctx, client, p.verbs[0], r)
			if c.Outcome == judge.FencedOut { // by a Fence that has returned earlier, or with an unknown outcome
				l.call(ctx, client, judge.Fence, r)
			}
			if c.Outcome != judge.OK {
				return fmt.Errorf("no write to %s succeeds: %v", l.stream(), c)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// recorder keeps the calls of a load, and the tokens that its clients share. It is safe for concurrent use.
type recorder struct {
	now func() time.Duration

	mu     sync.Mutex
	calls  []*judge.Call
	tokens [2]string // of the last two fences that have succeeded, the later one first
}

// begin records the start of a call. One in five presents the previous token, as a deposed writer does.
func (h *recorder) begin(client string, verb judge.Verb, r *rand.Rand) *judge.Call {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := &judge.Call{ID: fmt.Sprint("c", len(h.calls)), Client: client, Verb: verb, Begin: h.now()}
	if verb != judge.Fence {
		c.Token = h.tokens[oneOf(r, 0, 0, 0, 0, 1)]
	}
	h.calls = append(h.calls, c)
	return c
}

func (h *recorder) end(c *judge.Call, outcome judge.Outcome, err error) {
	c.End, c.Outcome = h.now(), outcome
	if err != nil {
		c.Err = err.Error()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if c.Verb == judge.Fence && outcome == judge.OK {
		h.tokens = [2]string{c.ID, h.tokens[0]}
	}
}

// history returns the calls, which must all have ended.
func (h *recorder) history() []*judge.Call { return h.calls }
