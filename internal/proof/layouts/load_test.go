//go:build unix

package layouts

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
)

const (
	// pause is the longest time between two calls of a writer.
	pause = 250 * time.Millisecond
	// repeats is how often a round calls its verb. All its messages must fit in a key's history.
	repeats = 20
	// arrivalGap is the time between two calls that don't wait for each other.
	arrivalGap = 10 * time.Millisecond
)

// load is a steady flow of writes, with their outcomes.
type load struct {
	*run
	clients  []string
	writers  []*writer
	calls    atomic.Int64
	stopping atomic.Bool
	hurrying atomic.Bool

	// arriveAt, if not nil, is a node of the first client at which calls also arrive at a steady rate, as at a service.
	// Each has a writer in arrivals.
	arriveAt          *edgeDB
	arrivals          []*writer
	arrived, answered atomic.Int64

	mu     sync.Mutex
	byVerb map[string]map[string]counts // and by client, during the current event
}

type counts struct {
	stored, unknown, failed uint64
	longest                 time.Duration
}

// isStored is also true if the node has not applied the write in time, as behind a mirror that stands still.
func isStored(err error) bool { return err == nil || errors.As(err, new(*fold.WrittenError)) }

func (c counts) with(err error, took time.Duration) counts {
	switch {
	case isStored(err):
		c.stored++
	case errors.Is(err, fold.ErrOutcomeUnknown):
		c.unknown++
	default:
		c.failed++
	}
	c.longest = max(c.longest, took)
	return c
}

// writer makes one call at a time, on rows that nobody else writes.
type writer struct {
	load               *load
	id, client, bucket string
	routes             lbv1fold.RouteWriter
	newBatch           func() *fold.Batch
	round              round

	host   string // of this round's row
	rev    lbv1fold.RouteRev
	byHost map[string]counts
}

// round writes a new row. It ends at the first error, since it may not know the row's revision then.
type round func(context.Context, *writer)

func (l *load) addWriters(client, bucket string, db *edgeDB, rounds []round, opts ...fold.WriterOption) {
	for _, round := range rounds {
		l.writers = append(l.writers, &writer{
			load: l, id: l.name(), client: client, bucket: bucket, round: round, byHost: map[string]counts{},
			routes: db.With(opts...).Route.RouteWriter, newBatch: db.NewBatch,
		})
	}
}

// during keeps the writers busy during an event, and waits for their last calls. Those have the default deadline.
func (l *load) during(e event) {
	l.byVerb = map[string]map[string]counts{}
	l.stopping.Store(false)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer l.stopping.Store(true)
	for _, w := range l.writers {
		wg.Go(func() {
			for !l.stopping.Load() {
				w.host = fmt.Sprint(w.id, "r", len(w.byHost))
				w.round(l.t.Context(), w)
			}
		})
	}
	if l.arriveAt != nil {
		wg.Go(func() { l.arrive(&wg) })
	}
	l.awaitCalls()
	e.run(l)
}

// arrive starts a Create or a Mutate of a new row at each tick, however many are waiting.
func (l *load) arrive(calls *sync.WaitGroup) {
	// Real time: it only paces the load.
	ticks := time.NewTicker(arrivalGap)
	defer ticks.Stop()

	for ; !l.stopping.Load(); <-ticks.C {
		n, ctx := l.arrived.Add(1), l.t.Context()
		w := &writer{
			load: l, client: l.clients[0], bucket: edge, routes: l.arriveAt.Tables.Route.RouteWriter,
			host: fmt.Sprint("arrival", n), byHost: map[string]counts{},
		}
		l.arrivals = append(l.arrivals, w)

		calls.Go(func() {
			defer l.answered.Add(1)
			if n%2 == 0 {
				w.create(ctx, "Create, arriving")
				return
			}
			w.call("Mutate, arriving", func() (lbv1fold.RouteRev, error) {
				return w.routes.Mutate(ctx, key(w.host), setBackend(w.host, "new"))
			})
		})
	}
}

// awaitBacklog waits until as many calls have returned as have arrived by now, and then for a few more.
func (l *load) awaitBacklog() {
	want := l.arrived.Load()
	testkit.Eventually(l.t, "the backlog drains", func() bool { return l.answered.Load() >= want })
	l.awaitCalls()
}

// awaitCalls waits until the writers have made a few more calls each, on average.
func (l *load) awaitCalls() {
	want := l.calls.Load() + 3*int64(len(l.writers))
	testkit.Eventually(l.t, "more calls", func() bool { return l.calls.Load() >= want })
}

// midCall calls f while the writers make no pauses, so that nearly each has a call in flight.
func (l *load) midCall(f func()) {
	l.hurrying.Store(true)
	defer l.hurrying.Store(false)
	l.awaitCalls()
	f()
}

// call counts the outcome of a write to the round's row, and reports whether the round may go on.
func (w *writer) call(verb string, write func() (lbv1fold.RouteRev, error)) bool {
	if !w.load.hurrying.Load() {
		// Real time: it only paces the load.
		time.Sleep(backoff.Shorten(pause))
	}
	l, began := w.load, time.Now()
	rev, err := write()
	took := time.Since(began)
	w.rev, w.byHost[w.host] = rev, w.byHost[w.host].with(err, took)

	total := "total, puts"
	if verb != "Put" {
		total = "total, conditional"
		if !isStored(err) {
			l.t.Errorf("%s: %s of %s in %s, called at %s: got %q after %v, want it stored",
				w.client, verb, w.host, w.bucket, began.Format(time.StampMilli), err, took)
		}
	}
	if err != nil && isStored(err) {
		l.t.Logf("%s: %s: %v", w.client, verb, err)
	}
	if w.bucket == fenced {
		verb += ", fenced"
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, row := range []string{verb, total} {
		if l.byVerb[row] == nil {
			l.byVerb[row] = map[string]counts{}
		}
		l.byVerb[row][w.client] = l.byVerb[row][w.client].with(err, took)
	}
	l.calls.Add(1)
	return err == nil && !l.stopping.Load()
}

func (w *writer) repeat(verb string, write func() (lbv1fold.RouteRev, error)) {
	for range repeats {
		if !w.call(verb, write) {
			return
		}
	}
}

func (w *writer) create(ctx context.Context, verb string) bool {
	return w.call(verb, func() (lbv1fold.RouteRev, error) { return w.routes.Create(ctx, route(w.host, "new")) })
}

// alternate creates the row and removes it, again and again.
func (w *writer) alternate(ctx context.Context, verb string, remove func() error) {
	write := func() (none lbv1fold.RouteRev, err error) { return none, remove() }
	for i, ok := 0, w.create(ctx, "Create"); ok && i < repeats; i++ {
		ok = w.call(verb, write) && w.create(ctx, "Create after a delete")
	}
}

func puts(ctx context.Context, w *writer) {
	w.repeat("Put", func() (lbv1fold.RouteRev, error) { return w.routes.Put(ctx, route(w.host, "new")) })
}

func creates(ctx context.Context, w *writer) { w.create(ctx, "Create") }

func updates(ctx context.Context, w *writer) {
	if w.create(ctx, "Create") {
		w.repeat("Update", func() (lbv1fold.RouteRev, error) {
			return w.routes.Update(ctx, route(w.host, "newer"), w.rev)
		})
	}
}

func mutations(ctx context.Context, w *writer) {
	w.repeat("Mutate", func() (lbv1fold.RouteRev, error) {
		return w.routes.Mutate(ctx, key(w.host), setBackend(w.host, fmt.Sprint("b", w.byHost[w.host].stored)))
	})
}

func deletes(ctx context.Context, w *writer) {
	w.alternate(ctx, "Delete with At", func() error { return w.routes.Delete(ctx, key(w.host), fold.At(w.rev)) })
}

func batches(ctx context.Context, w *writer) {
	w.alternate(ctx, "Batch", func() error {
		b := w.newBatch()
		w.routes.PutIn(b, route(w.host+"first", "new"))
		w.routes.DeleteIn(b, key(w.host), fold.At(w.rev))
		w.routes.PutIn(b, route(w.host+"last", "new"))
		return b.Commit(ctx)
	})
}

// report logs the counts of the event that has just ended.
func (l *load) report(e event) {
	text := "\t" + strings.Join(l.clients, "\t")
	for _, verb := range slices.Sorted(maps.Keys(l.byVerb)) {
		text += "\n" + verb
		for _, client := range l.clients {
			text += "\t"
			if c, ok := l.byVerb[verb][client]; ok {
				text += fmt.Sprintf("%d/%d/%d (%.1f s)", c.stored, c.unknown, c.failed, c.longest.Seconds())
			}
		}
	}
	var table strings.Builder
	columns := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	testkit.Must(l.t, errors.Join(errOf(fmt.Fprint(columns, text)), columns.Flush()))
	l.t.Logf("stored/unknown/failed calls (and the longest) during %s:\n%s", e.name, &table)
}

// checkStoredOnce compares the number of each row's messages with the outcomes of its calls.
func (l *load) checkStoredOnce(bucket string) {
	prefix := "$KV." + bucket + ".route."
	var info *jetstream.StreamInfo
	l.retry(func(ctx context.Context) error {
		s, err := l.admin.Stream(ctx, "KV_"+bucket)
		if err == nil {
			info, err = s.Info(ctx, jetstream.WithSubjectFilter(prefix+">"))
		}
		return err
	})
	for _, w := range slices.Concat(l.writers, l.arrivals) {
		if w.bucket != bucket {
			continue
		}
		for host, c := range w.byHost {
			if got := info.State.Subjects[prefix+host]; got < c.stored || got > c.stored+c.unknown {
				l.t.Errorf("%s: %s in %s has %d messages, want %d and at most %d more of unknown outcome",
					w.client, host, bucket, got, c.stored, c.unknown)
			}
		}
	}
}
