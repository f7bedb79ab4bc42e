package publishing

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/objects/dir"
	"github.com/typedfold/fold/runtime/artifact/rounds"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/lease"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

var backends = map[string]func(dir string) (store.Store, error){
	"logstore": func(dir string) (store.Store, error) {
		return logstore.Open(dir, logstore.Options{Durability: logstore.None})
	},
	"pebble": func(dir string) (store.Store, error) {
		return pebblestore.Open(dir, pebblestore.Options{Durability: pebblestore.None})
	},
}

// fleet is a bucket on a real server, a directory of artifacts, and nodes that fold the one and publish to the other.
type fleet struct {
	t         *testing.T
	backend   string
	js        jetstream.JetStream
	bucket    *natskv.Bucket
	leases    *natskv.Bucket
	objects   objects.Store
	transport *transport.Transport
	dir       string
	scratch   string
}

func eachFleet(t *testing.T, test func(f *fleet)) {
	for backend := range backends {
		t.Run(backend, func(t *testing.T) {
			nc, err := natstest.New(t).Connect()
			testkit.Must(t, err)
			t.Cleanup(nc.Close)
			f := &fleet{t: t, backend: backend, dir: t.TempDir(), scratch: t.TempDir()}
			f.js, err = jetstream.New(nc)
			testkit.Must(t, err)
			f.bucket, err = natskv.Open(testkit.Context(t), f.js, "test", natskv.BucketConfig{})
			testkit.Must(t, err)
			f.leases, err = natskv.Open(testkit.Context(t), f.js, "leases", natskv.BucketConfig{})
			testkit.Must(t, err)
			f.objects, err = dir.Open(t.TempDir(), dir.Options{})
			testkit.Must(t, err)
			f.transport, err = transport.New(transport.Options{Store: f.objects, Prefix: "folds", Key: "routes"})
			testkit.Must(t, err)
			test(f)
		})
	}
}

// member is a running fold of the fleet.
type member struct {
	*runtime.Fold
	routes    ft.RouteTable
	delivered *atomic.Int64
	round     *rounds.Round
}

// start runs a node in a folder of its own name.
func (f *fleet) start(name string, o runtime.Options) *member {
	f.t.Helper()
	s, err := backends[f.backend](filepath.Join(f.dir, name))
	testkit.Must(f.t, err)
	m := &member{delivered: new(atomic.Int64)}
	o.Logger = slog.New(slog.DiscardHandler)
	b := runtime.NewBuilder(counted{f.bucket, m.delivered}, s, o)
	var errs [7]error
	m.routes, errs[0] = ft.RegisterRoute(b)
	_, errs[1] = ft.RegisterRouteMeta(b)
	_, errs[2] = ft.RegisterSettings(b)
	_, errs[3] = ft.RegisterSession(b)
	_, errs[4] = ft.RegisterDropped(b)
	_, errs[5] = ft.RegisterHalted(b)
	_, errs[6] = ft.RegisterDoc(b)
	testkit.Must(f.t, errors.Join(errs[:]...))
	m.Fold, err = b.Start(testkit.Context(f.t))
	testkit.Must(f.t, err)
	f.t.Cleanup(func() { _ = m.Close() })
	testkit.Must(f.t, m.WaitHydrated(testkit.Context(f.t)))
	f.caughtUp(m)
	l, err := lease.New(lease.Options{Bucket: f.leases, Key: "export.routes", Holder: name})
	testkit.Must(f.t, err)
	m.round = &rounds.Round{
		Lease: l, TTL: testkit.Patience, Export: m.Export, Transport: f.transport, Scratch: f.scratch, Live: f.bucket.Info,
	}
	return m
}

// publish runs a round that must publish what the log holds, and frees the lease, as its expiry does.
func (f *fleet) publish(m *member) rounds.Result {
	f.t.Helper()
	f.caughtUp(m)
	res, err := m.round.Run(testkit.Context(f.t))
	if err != nil || res.Ending != rounds.Published || res.Problems() != nil || res.Unread != nil {
		f.t.Fatalf("the round ended %v: %v, %v, %v", res.Ending, err, res.Problems(), res.Unread)
	}
	_, err = f.leases.Delete(testkit.Context(f.t), "export.routes", kv.DeleteOptions{})
	testkit.Must(f.t, err)
	return res
}

func (f *fleet) caughtUp(m *member) {
	f.t.Helper()
	info, err := f.bucket.Info(testkit.Context(f.t))
	testkit.Must(f.t, err)
	testkit.Must(f.t, m.WaitApplied(testkit.Context(f.t), runtime.Seq(info.Last)))
}

func (f *fleet) put(domains ...string) {
	f.t.Helper()
	for _, d := range domains {
		_, err := ft.NewRouteWriter(f.bucket).Put(testkit.Context(f.t), &foldtestv1.Route{Tenant: "t", Domain: d, NodeId: "1"})
		testkit.Must(f.t, err)
	}
}

func (f *fleet) digest(m *member) runtime.Digest {
	f.t.Helper()
	snap, err := m.Snapshot()
	testkit.Must(f.t, err)
	d, err := snap.Digest(testkit.Context(f.t))
	testkit.Must(f.t, errors.Join(err, snap.Close()))
	return d
}

// edit changes the stream's settings, as an operator does.
func (f *fleet) edit(change func(*jetstream.StreamConfig)) {
	f.t.Helper()
	s, err := f.js.Stream(testkit.Context(f.t), "KV_test")
	testkit.Must(f.t, err)
	cfg := s.CachedInfo().Config
	change(&cfg)
	_, err = f.js.UpdateStream(testkit.Context(f.t), cfg)
	testkit.Must(f.t, err)
}

var taken = artifact.Options{Kinds: []store.Kind{logstore.Kind(), pebblestore.Kind()}, Bucket: "test"}

func (f *fleet) source() *transport.Source {
	return &transport.Source{Transport: f.transport, Artifact: taken, Scratch: f.scratch}
}

// counted counts what its watches deliver.
type counted struct {
	kv.Bucket
	n *atomic.Int64
}

func (c counted) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	w, err := c.Bucket.Open(ctx, req)
	if err != nil {
		return nil, err
	}
	return countedWatch{w, c.n}, nil
}

type countedWatch struct {
	kv.Watch
	n *atomic.Int64
}

func (w countedWatch) Next(ctx context.Context, into kv.Delivery, max, maxBytes int) (kv.Delivery, error) {
	before := len(into.Updates)
	d, err := w.Watch.Next(ctx, into, max, maxBytes)
	w.n.Add(int64(len(d.Updates) - before))
	return d, err
}

// TestBootstrapDeliversTheDeltaOnly: a new node gets the artifact, and from the log what came after it and nothing else.
func TestBootstrapDeliversTheDeltaOnly(t *testing.T) {
	eachFleet(t, func(f *fleet) {
		exporter := f.start("exporter", runtime.Options{})
		for i := range 200 {
			f.put(fmt.Sprint("d", i))
		}
		res := f.publish(exporter)
		f.put("d0", "d1", "new1", "new2", "new3", "new4", "new5")
		m, err := f.transport.Bootstrap(testkit.Context(t), filepath.Join(f.dir, "node"), f.bucket.Info, taken)
		testkit.Must(t, err)
		if m.Rank() != 200 || m.Hash() != res.Manifest.Hash() {
			t.Errorf("took %s", transport.Name(m))
		}
		node := f.start("node", runtime.Options{})
		f.caughtUp(exporter)
		if n := node.delivered.Load(); n != 7 {
			t.Errorf("the log delivered %d updates, of which 7 came after the artifact", n)
		}
		if f.digest(node) != f.digest(exporter) {
			t.Error("the node is not what the exporter is")
		}
		fresh := f.start("fresh", runtime.Options{})
		if n := fresh.delivered.Load(); n != 205 || f.digest(fresh) != f.digest(node) {
			t.Errorf("a node without an artifact got %d", n)
		}
	})
}

// TestRoundsRestoreANodeThatWasAway: the bucket evicts all that the node has not seen. It ends as the exporter, by the
// newest generation, and by an older one that still passes where the newest is damaged.
func TestRoundsRestoreANodeThatWasAway(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		t.Run(fmt.Sprint("damaged=", damaged), func(t *testing.T) {
			eachFleet(t, func(f *fleet) {
				t := f.t
				exporter := f.start("exporter", runtime.Options{})
				f.put("aged", "gone", "kept")
				node := f.start("node", runtime.Options{})
				f.publish(exporter)
				testkit.Must(t, node.Close())
				f.put("gap")
				_, err := f.bucket.Delete(testkit.Context(t), ft.RouteKey{Tenant: "t", Domain: "gone"}.String(), kv.DeleteOptions{})
				testkit.Must(t, err)
				f.put("kept", "filler")
				f.caughtUp(exporter)
				f.edit(func(c *jetstream.StreamConfig) { c.Discard, c.MaxMsgs = jetstream.DiscardOld, 3 })
				f.publish(exporter)
				f.put("late")
				newest := f.publish(exporter)
				if damaged {
					name := transport.Name(newest.Manifest)
					testkit.Must(t, f.objects.Put(testkit.Context(t), "folds/routes.payloads/"+name+".tar", strings.NewReader("torn")))
				}
				f.put("last")
				f.caughtUp(exporter)
				info, err := f.bucket.Info(testkit.Context(t))
				testkit.Must(t, err)
				if protocol.ResumeWindowOK(3, info.First) {
					t.Fatalf("the node can still resume on %+v", info)
				}
				node = f.start("node", runtime.Options{Repair: runtime.RepairOptions{Source: f.source(), Scratch: f.scratch}})
				st := node.Status()
				if r := st.Repair; r == nil || r.Plan != "restore" || (r.Artifact == transport.Name(newest.Manifest)) == damaged {
					t.Errorf("repaired by %+v", r)
				}
				if f.digest(node) != f.digest(exporter) {
					t.Error("the node is not what the exporter is")
				}
				for _, domain := range []string{"aged", "gap", "kept", "late", "last", "gone"} {
					if _, ok, err := node.routes.Get(testkit.Context(t), ft.RouteKey{Tenant: "t", Domain: domain}); err != nil || ok != (domain != "gone") {
						t.Errorf("%s: %v, %v", domain, ok, err)
					}
				}
				left, err := os.ReadDir(f.scratch)
				if err != nil || len(left) > 0 {
					t.Errorf("left %v, %v", left, err)
				}
			})
		})
	}
}

// TestRecreatedBucketIsPublishedAgain: the new log's first export replaces the old log's pointer, which no exporter of the
// old one takes back, and a new node bootstraps from it.
func TestRecreatedBucketIsPublishedAgain(t *testing.T) {
	eachFleet(t, func(f *fleet) {
		old := f.start("old", runtime.Options{})
		f.put("a", "b", "c", "d")
		f.publish(old)
		testkit.Must(t, f.js.DeleteKeyValue(testkit.Context(t), "test"))
		var err error
		f.bucket, err = natskv.Open(testkit.Context(t), f.js, "test", natskv.BucketConfig{})
		testkit.Must(t, err)
		fresh := f.start("fresh", runtime.Options{})
		f.put("z")
		f.publish(fresh)
		res, err := old.round.Run(testkit.Context(t))
		if err != nil || res.Ending != rounds.Superseded || res.By.Revision != 1 {
			t.Errorf("the old log's exporter ended %v: %v", res.Ending, err)
		}
		m, err := f.transport.Bootstrap(testkit.Context(t), filepath.Join(f.dir, "node"), f.bucket.Info, taken)
		testkit.Must(t, err)
		node := f.start("node", runtime.Options{})
		if m.Rank() != 1 || node.delivered.Load() != 0 || f.digest(node) != f.digest(fresh) {
			t.Errorf("took %s, then %d updates", transport.Name(m), node.delivered.Load())
		}
	})
}
