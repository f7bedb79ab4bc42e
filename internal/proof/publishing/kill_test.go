package publishing

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/s3test"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
)

var (
	killCount = flag.Int("fold.kills", 100, "how many kills TestKilledAtAnyMoment does, at least 60")
	killSeed  = flag.Uint64("fold.killseed", 1, "the seed of TestKilledAtAnyMoment; 0 picks a new one")
)

const (
	leastOfStep = 10 // kills, in the whole test
	waitLimit   = time.Minute
)

var killedSteps = []string{stepExport, stepUpload, stepImport, stepRestore}

// TestKilledAtAnyMoment kills a node while it exports, uploads, imports and restores, on a bucket that is written to and evicts.
// What it leaves must be whole, and after a restart it must equal the bucket.
func TestKilledAtAnyMoment(t *testing.T) {
	testkit.Long(t)
	beNode()
	seed := *killSeed
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("-fold.killseed %d", seed)
	places := map[string]func(t *testing.T) string{
		"dir": func(t *testing.T) string { return "file://" + filepath.ToSlash(t.TempDir()) },
		"s3":  func(t *testing.T) string { return s3test.New(t).Bucket(t) },
	}
	all := map[string]int{}
	for i, w := range []struct {
		backend, place string
		share          int // of a hundred kills
	}{{"logstore", "dir", 45}, {"pebble", "dir", 30}, {"pebble", "s3", 25}} {
		t.Run(w.backend+" "+w.place, func(t *testing.T) {
			k := newKilling(t, w.backend, places[w.place](t), rand.New(rand.NewPCG(seed, uint64(i))))
			k.run((*killCount*w.share + 99) / 100)
			for step, n := range k.kills {
				all[step] += n
			}
		})
	}
	t.Logf("kills:%s", counts(all))
	for _, step := range killedSteps {
		if all[step] < leastOfStep && !t.Failed() {
			t.Errorf("%d kills in step %s, want %d", all[step], step, leastOfStep)
		}
	}
}

func counts(kills map[string]int) (s string) {
	for _, step := range slices.Sorted(maps.Keys(kills)) {
		s += fmt.Sprintf(" %s %d", step, kills[step])
	}
	return s
}

// killing is a fleet of which one node, a process of its own, is killed.
type killing struct {
	*fleet
	server, place, kind string
	home                string
	rng                 *rand.Rand
	exporter            *member
	clock               int64
	anchors             int
	last                *process // the node's latest process
	empty               bool     // the node's store was begun empty, and was not seen whole since

	mu      sync.Mutex // blocks the writers
	history []kv.Update

	heads, published *truth
	pointer          protocol.Position // when it was looked at last

	tookMu sync.Mutex
	took   map[string]time.Duration // of each step, about

	kills            map[string]int
	checks, verified int
	rounds           int // that were not killed
}

func newKilling(t *testing.T, backend, place string, rng *rand.Rand) *killing {
	t.Helper()
	srv := natstest.New(t)
	nc, err := srv.Connect()
	testkit.Must(t, err)
	t.Cleanup(nc.Close)
	f := &fleet{t: t, backend: backend, dir: t.TempDir(), scratch: t.TempDir()}
	f.js, err = jetstream.New(nc)
	testkit.Must(t, err)
	// A single value could fill this bucket, so a node takes every gap for an eviction.
	config := natskv.BucketConfig{MaxBytes: 1 << 20, DiscardOld: true}
	f.bucket, err = natskv.Open(testkit.Context(t), f.js, "test", config)
	testkit.Must(t, err)
	f.leases, err = natskv.Open(testkit.Context(t), f.js, "leases", natskv.BucketConfig{})
	testkit.Must(t, err)
	s, err := openObjects(testkit.Context(t), place)
	testkit.Must(t, err)
	f.objects, err = objects.ForPublishing(testkit.Context(t), s, "folds/", false)
	testkit.Must(t, err)
	f.transport, err = transport.New(transport.Options{Store: f.objects, Prefix: "folds", Key: "routes"})
	testkit.Must(t, err)
	k := &killing{
		fleet: f, server: srv.URL(), place: place, home: t.TempDir(), rng: rng, clock: time.Now().Unix(),
		took: map[string]time.Duration{}, kills: map[string]int{},
	}
	testkit.Must(t, os.Mkdir(filepath.Join(k.home, scratchFolder), 0o700))
	k.heads, err = newTruth(t.TempDir())
	testkit.Must(t, err)
	k.published, err = newTruth(t.TempDir())
	testkit.Must(t, err)
	k.exporter = f.start("exporter", runtime.Options{})
	k.exporter.round.TTL = roundTTL
	// If every key were overwritten before the exporter read it, that would look like an eviction and stop the exporter.
	testkit.Must(t, k.write("anchor0", true, ""))
	testkit.Must(t, k.writeSome(rng, 2*domains))
	k.publishElsewhere()
	newest, _, err := f.transport.Pointer(testkit.Context(t))
	testkit.Must(t, err)
	k.kind = newest.Manifest.Backend
	k.pointer.Log = newest.Manifest.Log.CreatedUnixNano
	t.Cleanup(func() {
		if t.Failed() && k.last != nil {
			t.Logf("the log of the node ends with:\n%s", &k.last.stderr)
		}
	})
	return k
}

// run kills the node until n kills have hit the four steps. Others may hit elsewhere.
func (k *killing) run(n int) {
	t := k.t
	ctx, stop := context.WithCancel(t.Context())
	writer := rand.New(rand.NewPCG(k.rng.Uint64(), 0))
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := k.churn(ctx, writer); err != nil {
			t.Errorf("write: %v", err)
		}
	})
	defer wg.Wait()
	defer stop()
	began := time.Now()
	p := k.begin(false)
	k.wantTruth(p)
	for tries := 0; k.done() < n && !t.Failed(); tries++ {
		if tries > 4*n {
			t.Fatalf("%d tries, and no more than these kills:%s", tries, counts(k.kills))
		}
		p = k.killIn(p, k.choose())
		// Some are killed again at any moment of their recovery.
		for k.rng.IntN(4) == 0 {
			k.await(p, time.Duration(k.rng.Float64()*float64(k.recovery())))
			k.kill(p)
			p = k.begin(false)
		}
		k.wantTruth(p)
	}
	testkit.Must(t, p.in.Close())
	if !p.endsWithin(waitLimit) {
		t.Errorf("the node did not end in %v; it was in step %s", waitLimit, p.kill())
	} else if p.lastErr != nil {
		t.Error(p.ended())
	}
	t.Logf("%v, %d rounds, kills:%s; the truth was met %d times, %d artifacts were compared with it",
		time.Since(began).Round(time.Second), k.rounds, counts(k.kills), k.checks, k.verified)
}

// done returns how many kills hit one of the four steps.
func (k *killing) done() (n int) {
	for _, step := range killedSteps {
		n += k.kills[step]
	}
	return n
}

// choose picks one of the four steps, favoring the one with the fewest kills.
func (k *killing) choose() string {
	a, b := killedSteps[k.rng.IntN(len(killedSteps))], killedSteps[k.rng.IntN(len(killedSteps))]
	if k.kills[b] < k.kills[a] {
		return b
	}
	return a
}

// killIn brings an idle node into a step, restarting it if necessary, kills it there, and returns its next process.
func (k *killing) killIn(p *process, step string) *process {
	k.t.Helper()
	switch {
	case step == stepImport || step == stepRestore:
		k.kill(p)
		// Before the first eviction, an empty fold needs no restore.
		empty := step == stepRestore && k.rng.IntN(4) == 0 && k.anchors > 0
		if step == stepImport || empty {
			k.loseDisk()
		} else {
			k.overtake()
		}
		p = k.begin(empty)
	default:
		if k.rng.IntN(2) == 0 { // another one before, which prunes as well
			testkit.Must(k.t, p.order(commandRound))
			testkit.Must(k.t, p.reach(testkit.Context(k.t), stepIdle))
			k.rounds++
		}
		testkit.Must(k.t, p.order(commandRound))
	}
	testkit.Must(k.t, p.reach(testkit.Context(k.t), step))
	k.await(p, time.Duration(k.rng.Float64()*1.2*float64(k.about(step))))
	k.kill(p)
	return k.begin(false)
}

func (k *killing) begin(empty bool) *process {
	k.t.Helper()
	p, err := startProcess(k.t.Context(), nodeTask{
		Server: k.server, Objects: k.place, Backend: k.backend, Home: k.home, Clock: k.later(), Empty: empty,
	}, k.observe)
	testkit.Must(k.t, err)
	k.empty, k.last = k.empty || empty, p
	return p
}

// await lets the node run for a while, and fails if it exits.
func (k *killing) await(p *process, d time.Duration) {
	k.t.Helper()
	if p.endsWithin(d) {
		k.t.Fatal(p.ended())
	}
}

func (k *killing) kill(p *process) {
	k.t.Helper()
	step := p.kill()
	if !p.wasKilled() {
		k.t.Fatal(p.ended())
	}
	k.kills[step]++
	if step != stepIdle {
		k.inspect()
	}
}

// wantTruth waits until the node is idle, and compares it with every write minus every delete.
func (k *killing) wantTruth(p *process) {
	t := k.t
	t.Helper()
	testkit.Must(t, p.reach(testkit.Context(t), stepIdle))
	k.mu.Lock()
	defer k.mu.Unlock()
	want, err := k.heads.at(testkit.Context(t), k.history, k.head())
	testkit.Must(t, err)
	got, err := p.check(testkit.Context(t), want.Revision)
	testkit.Must(t, err)
	if got != want {
		t.Fatalf("the node holds %+v, the truth is %+v", got, want)
	}
	k.wantClean()
	k.empty = false
	k.checks++
}

// observe updates the estimate of a step's duration.
func (k *killing) observe(step string, took time.Duration) {
	k.tookMu.Lock()
	defer k.tookMu.Unlock()
	if was, ok := k.took[step]; ok {
		took = (3*was + took) / 4
	}
	k.took[step] = took
}

func (k *killing) about(step string) time.Duration {
	k.tookMu.Lock()
	defer k.tookMu.Unlock()
	if d, ok := k.took[step]; ok {
		return d
	}
	return 20 * time.Millisecond
}

// recovery estimates how long a node takes to become idle.
func (k *killing) recovery() (d time.Duration) {
	for _, step := range []string{stepStart, stepImport, stepOpen, stepRestore} {
		d += k.about(step)
	}
	return d
}
