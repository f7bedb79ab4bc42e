// Package partitions checks that every answer to a write is true while a stream has two leaders.
//
// It runs three nats-servers, with clients on each. It cuts off the server that leads the streams until the others have
// elected new leaders, and heals the partition before the deposed leader steps down. For a moment both leaders then get
// the same message. At the end, package judge compares each call with what the streams hold.
//
//	make partitions SEED=3 TIME=5m
//	make partitions WORKLOAD=registers,appends HEAL=raft-last SERVER=2.10.27
//
// WORKLOAD selects the calls:
//
//   - registers: Six nodes call Put, Create, Update, Delete at a revision, Mutate, batches and Get after Sync. A
//     Mutate whose function declines counts as a read.
//   - fenced: The same with tokens, while the nodes take over with Fence. Like batches, it needs nats-server 2.12.
//   - uniques: Four whole nodes, a scoped one and a writer without a node contend for eight unique values in six rows.
//     They call Put, Create, Update, Delete and Mutate, and swap or move values in batches and plans. The bucket's
//     duplicate window is 32 s, so the claims of those values change every 20 s. It needs nats-server 2.12.1.
//   - transactions: The same clients read two or three rows in a transaction, and write up to two of them.
//     Some come in bursts that read one shared row, so that their batches are joined.
//   - names: Four sessions contend for six names with Hold. No name may have two holders, or be stranded at the end.
//   - appends: Appends with and without a match, Tail and Fence, through three nova servers.
//
// HEAL selects how a partition ends:
//
//   - raft-last: The system account's route, which carries Raft, resumes two seconds after the others.
//   - together: All connections resume at once.
//   - staggered: Each direction of each connection resumes at a moment of its own.
//   - reset: The connections are closed, and the servers dial again.
//   - kill: The server is killed, and starts again after the elections.
//
// By default the workloads run side by side, and the partitions cycle through the heals. The second tier has a short
// run.
//
// At the end, each client must be able to write again. Package judge then compares the calls with all that the
// streams hold:
//
//   - A call is stored at most once, and a batch whole. Success means that it is stored at the returned revision.
//   - After any error but an unknown outcome, it is not stored.
//   - No write passes a fence or ignores its condition, and the installed token is not fenced out.
//   - No write, and no batch as a whole, gives a row a unique value that another row has. After ErrDuplicate, the write
//     would have done so at some moment that may lie within its call.
//   - A transaction has read the rows as they were just before its writes. If it has none, they were so at some moment
//     that may lie within its call.
//   - Each key is linearizable, with its reads and conflicts. Porcupine decides that, and the run fails if it times
//     out.
//
// The summary counts the windows: how often two leaders of a stream answered the same probe while a partition healed.
// A run without a window shows little. Most come from raft-last.
package partitions

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/proof/partitions/judge"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// Options configures a run.
type Options struct {
	// Seed repeats the faults and the choices of the clients, but not their timing.
	Seed uint64
	// Duration is how long new partitions begin. There is at least one.
	Duration time.Duration
	// Workloads run side by side; default: all that the server supports.
	Workloads []Workload
	// Heals are the orders in which partitions heal; default: all.
	Heals []Heal
	// Server is the version of nats-server; default natstest.Newest.
	Server natstest.Version
	// Progress, if it is not nil, is called after each partition.
	Progress func(Partition)
}

// complete fills in the defaults, and checks the options.
func (o *Options) complete() error {
	o.Server = cmp.Or(o.Server, natstest.Newest)
	if len(o.Heals) == 0 {
		o.Heals = Heals()
	}
	unsupported := func(w Workload) bool { return !w.runsOn(o.Server) }
	if len(o.Workloads) == 0 {
		o.Workloads = slices.DeleteFunc(Workloads(), unsupported)
	}
	for i, w := range o.Workloads {
		switch {
		case !slices.Contains(Workloads(), w):
			return fmt.Errorf("there is no workload %q; want one of %v", w, Workloads())
		case slices.Index(o.Workloads, w) < i:
			return fmt.Errorf("the workload %s is named twice", w)
		case unsupported(w):
			return fmt.Errorf("the workload %s needs nats-server %s or later, not %s", w, leastServer[w], o.Server)
		}
	}
	for _, h := range o.Heals {
		if !slices.Contains(Heals(), h) {
			return fmt.Errorf("there is no heal %q; want one of %v", h, Heals())
		}
	}
	return nil
}

// stores is the folder of the nodes' stores. They are large, and no run keeps them.
const stores = "stores"

// world is the cluster and its clients.
type world struct {
	cluster
	prober prober
	loads  []load // one for each workload
	dir    string
	log    *slog.Logger // of the nodes and the nova servers
	began  time.Time
}

func (w *world) now() time.Duration { return time.Since(w.began) }

func (w *world) streams() (names []string) {
	for _, l := range w.loads {
		names = append(names, l.stream())
	}
	return names
}

// Run runs the workloads through partitions, and judges them. After an error or a finding, it keeps the histories and
// logs in the report's Dir. The report is nil only if nothing was started.
func Run(ctx context.Context, o Options) (*Report, error) {
	if err := o.complete(); err != nil {
		return nil, err
	}
	if _, err := o.Server.Binary(ctx); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "fold-partitions-")
	if err != nil {
		return nil, err
	}
	r := &Report{Options: o, Dir: dir}
	if err := r.run(ctx); err != nil || r.Failed() {
		return r, err
	}
	r.Dir = ""
	return r, os.RemoveAll(dir)
}

func (r *Report) run(ctx context.Context) error {
	log, err := os.Create(filepath.Join(r.Dir, "clients.log"))
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	w := &world{dir: r.Dir, log: slog.New(slog.NewTextHandler(log, nil)), began: time.Now()}
	w.log.Info("the run begins; the histories count their times from here", "replay", r.Replay())
	defer func() { _ = os.RemoveAll(filepath.Join(w.dir, stores)) }()
	defer w.close()
	defer w.closeLoads()
	if err := w.setUp(ctx, r.Options); err != nil {
		return err
	}
	r.Partitions, err = w.strike(ctx, r.Options)
	// What has been recorded is judged even if the cluster or a client has not recovered.
	errs := []error{err}
	if err == nil {
		errs = append(errs, w.eachLoad(func(l load) error { return writeThroughAll(ctx, l) }))
	}
	w.closeLoads()
	for i, l := range w.loads {
		if v, err := w.judge(ctx, r.Workloads[i], l); err != nil {
			errs = append(errs, fmt.Errorf("judge %s: %w", r.Workloads[i], err))
		} else {
			r.Verdicts = append(r.Verdicts, v)
		}
	}
	return errors.Join(errs...)
}

func (w *world) setUp(ctx context.Context, o Options) error {
	if err := w.start(o.Server, w.dir); err != nil {
		return fmt.Errorf("start the cluster: %w", err)
	}
	for _, js := range w.admins {
		if err := w.prober.listen(js.Conn()); err != nil {
			return err
		}
	}
	if _, err := w.agree(ctx); err != nil {
		return err
	}
	for _, name := range o.Workloads {
		w.loads = append(w.loads, w.newLoad(name))
	}
	return w.eachLoad(func(l load) error {
		if err := l.start(ctx, w); err != nil {
			return fmt.Errorf("start the clients of %s: %w", l.stream(), err)
		}
		return writeThroughAll(ctx, l)
	})
}

func (w *world) newLoad(name Workload) load {
	switch name {
	case Appends:
		return &appends{now: w.now}
	case Uniques:
		return &uniques{now: w.now, bucket: string(name)}
	case Names:
		return &names{now: w.now, bucket: string(name)}
	case Transactions:
		return &transactions{now: w.now, bucket: string(name)}
	}
	return &tables{now: w.now, bucket: string(name), fenced: name == Fenced, batches: w.version.AtLeast(12)}
}

// eachLoad calls f for all loads at once.
func (w *world) eachLoad(f func(load) error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(w.loads))
	for i, l := range w.loads {
		wg.Go(func() { errs[i] = f(l) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (w *world) closeLoads() {
	for _, l := range w.loads {
		l.close()
	}
}

// strike brings about one partition after another, while the clients make their calls.
func (w *world) strike(ctx context.Context, o Options) (all []Partition, _ error) {
	var clients sync.WaitGroup
	defer clients.Wait()
	running, stop := context.WithCancel(ctx)
	defer stop()
	for i, l := range w.loads {
		clients.Go(func() { drive(ctx, running, l, o.Seed+uint64(i)<<32) })
	}
	next := plan(o.Seed, o.Heals)
	for end := w.now() + o.Duration; len(all) == 0 || w.now() < end; {
		p, err := w.partition(ctx, next())
		if err != nil {
			return all, fmt.Errorf("partition %d: %w", len(all)+1, err)
		}
		all = append(all, p)
		w.log.Info("a partition has healed", "partition", p)
		if o.Progress != nil {
			o.Progress(p)
		}
	}
	return all, nil
}

// judge saves a load's history, and judges it.
func (w *world) judge(ctx context.Context, name Workload, l load) (Verdict, error) {
	h := judge.History{Calls: l.history()}
	if err := save(filepath.Join(w.dir, string(name)+".calls.jsonl"), h.Calls); err != nil {
		return Verdict{}, err
	}
	messages, err := w.scan(ctx, l.stream())
	if err != nil {
		return Verdict{}, err
	}
	// Only the messages have the server's times, the claims and the reservations, which explain a duplicate.
	if err := save(filepath.Join(w.dir, string(name)+".messages.jsonl"), messages); err != nil {
		return Verdict{}, err
	}
	if h.Entries, err = l.entries(messages); err != nil {
		return Verdict{}, err
	}
	if err := save(filepath.Join(w.dir, string(name)+".entries.jsonl"), h.Entries); err != nil {
		return Verdict{}, err
	}
	v := Verdict{Workload: name, Outcomes: map[judge.Outcome]int{}, Entries: len(h.Entries)}
	for _, c := range h.Calls {
		v.Outcomes[c.Outcome]++
	}
	if n, ok := l.(*names); ok {
		v.Findings = n.overlaps
	} else {
		v.Findings = judge.Check(h, patience)
	}
	return v, nil
}

// save writes one line of JSON for each value.
func save[T any](file string, values []T) error {
	var lines bytes.Buffer
	for _, v := range values {
		if err := json.NewEncoder(&lines).Encode(v); err != nil {
			return err
		}
	}
	return os.WriteFile(file, lines.Bytes(), 0o600)
}
