//go:build ignore

package main

import (
	"fmt"
	"io"
	"log"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/PowerDNS/lmdb-go/lmdb"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

type getFunc func(routesv1fold.RouteKey) *routesv1.Route

func openLMDB() (env *lmdb.Env, dbi lmdb.DBI) {
	env = must(lmdb.NewEnv())
	check(env.SetMapSize(64 << 30))
	check(env.Open(filepath.Join(*dir, "lmdb"), lmdb.NoSubdir|lmdb.NoSync, 0o600))
	check(env.Update(func(txn *lmdb.Txn) (err error) { dbi, err = txn.OpenRoot(0); return err }))
	return env, dbi
}

func decode(b []byte) *routesv1.Route {
	if b == nil {
		return nil
	}
	m := new(routesv1.Route)
	check(proto.Unmarshal(b, m))
	return m
}

// openPeer opens bbolt or LMDB.
func openPeer() (get getFunc, done func() error) {
	var buf []byte
	if *side == "bbolt" {
		db := must(bolt.Open(filepath.Join(*dir, "bbolt"), 0o600, &bolt.Options{ReadOnly: true}))
		return func(k routesv1fold.RouteKey) *routesv1.Route {
			buf = must(k.AppendKey(buf[:0]))
			tx := must(db.Begin(false))
			defer tx.Rollback()
			return decode(tx.Bucket(name).Get(buf))
		}, db.Close
	}
	env, dbi := openLMDB()
	txn := must(env.BeginTxn(nil, lmdb.Readonly))
	txn.RawRead = true
	return func(k routesv1fold.RouteKey) *routesv1.Route {
		buf = must(k.AppendKey(buf[:0]))
		txn.Reset() // each read sees the newest commit
		check(txn.Renew())
		v, _ := txn.Get(dbi, buf)
		return decode(v)
	}, func() error { txn.Abort(); return env.Close() }
}

func openStore() *pebblestore.Store {
	return must(pebblestore.Open(filepath.Join(*dir, *side), pebblestore.Options{}))
}

// openFold returns a fold that has caught up.
func openFold(s *pebblestore.Store) (*routesv1fold.RouteTable, *runtime.Fold) {
	bucket := must(natskv.Bind(ctx, must(jetstream.New(must(nats.Connect(*url)))), "edge", natskv.BucketConfig{}))
	b := runtime.NewBuilder(bucket, s, runtime.Options{Logger: slog.New(slog.DiscardHandler)})
	routes := must(routesv1fold.RegisterRoute(b))
	f := must(b.Start(ctx))
	check(f.WaitHydrated(ctx))
	return &routes, f
}

// files returns the side's files that match a pattern, and their size in MiB.
func files(pattern string) (names []string, mb float64) {
	names = []string{filepath.Join(*dir, *side)}
	if isFold(*side) {
		names = must(filepath.Glob(filepath.Join(names[0], pattern)))
	}
	for _, name := range names {
		mb += float64(must(os.Stat(name)).Size()) / (1 << 20)
	}
	return names, mb
}

// cache reads the side's files into the page cache, or takes them out.
func cache(warm bool) {
	names, _ := files("*.[hs]*") // the tables, then the row file
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			continue // a compaction has removed it
		}
		check(f.Sync())
		if warm {
			must(io.Copy(io.Discard, f))
		} else {
			check(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
		}
		check(f.Close())
	}
}

// results are the figures of one step.
type results map[string]float64

// pass times n calls of the function that prepare returns for the row that pick returns.
func (out results) pass(label string, n int, pick func() int, prepare func(i int) func() *routesv1.Route) {
	took, sum := make([]float64, n), 0.0
	for n := range took {
		i := pick()
		get := prepare(i)
		began := time.Now()
		m := get()
		took[n] = float64(time.Since(began)) / 1e3
		sum += took[n]
		if (m != nil) != (i < *rows) || m != nil && n%100 == 0 && !proto.Equal(m, rowOf(i)) {
			log.Fatalf("%s: wrong row for %v", *side, keyOf(i))
		}
	}
	slices.Sort(took)
	out[label+"-us"], out[label+"-p99"] = sum/float64(n), took[n*99/100]
}

func (out results) memory() {
	for line := range strings.Lines(string(must(os.ReadFile("/proc/self/status")))) {
		var kb float64
		if _, err := fmt.Sscanf(line, "RssAnon: %f", &kb); err == nil {
			out["anon-mb"] = kb / 1024
		}
	}
}

func measure() results {
	out, began := results{}, time.Now()
	switch *step {
	case "load":
		s := openStore()
		_, f := openFold(s)
		out["s"] = time.Since(began).Seconds()
		check(s.Settle(ctx))
		out["settled-s"] = time.Since(began).Seconds()
		out.memory()
		check(f.Close())
	case "build":
		names, mb := files("*.hash")
		for _, name := range names {
			check(os.Remove(name))
		}
		began = time.Now()
		s := openStore()
		check(s.Settle(ctx))
		out["s"], out["row-file-mb"] = time.Since(began).Seconds(), mb
		check(s.Close())
		_, out["tables-mb"] = files("*.sst")
	default:
		out.read()
	}
	return out
}

// open returns the side's read, and its table if it is a fold.
func open() (get getFunc, routes *routesv1fold.RouteTable, done func() error) {
	if !isFold(*side) {
		get, done = openPeer()
		return get, nil, done
	}
	routes, f := openFold(openStore())
	return func(k routesv1fold.RouteKey) *routesv1.Route {
		m, _, err := routes.Get(ctx, k)
		check(err)
		return m
	}, routes, f.Close
}

func (out results) read() {
	cold := *step == "cold" || *step == "limited"
	if cold {
		cache(false)
	}
	get, routes, done := open()
	defer func() { check(done()) }()
	if !cold {
		cache(true) // as late as possible, since some machines evict pages that were idle for seconds
	}
	r := rand.New(rand.NewPCG(5, 5))
	uniform := func() int { return r.IntN(*rows) }
	zipf := func() int {
		return int(math.Pow(1+r.Float64()*(math.Pow(float64(*rows+1), -0.01)-1), -100)) * 7919 % *rows
	}
	byKey := func(i int) func() *routesv1.Route {
		k := keyOf(i)
		return func() *routesv1.Route { return get(k) }
	}
	if *step == "limited" {
		for range 2 { // the first round fills the memory
			out.pass("uniform", max(*reads/5, 1), uniform, byKey)
			out.pass("zipf", max(*reads/5, 1), zipf, byKey)
		}
		return
	}
	out.pass("restarted", *reads, uniform, byKey)
	if *step == "cold" {
		return
	}
	for i := range min(*rows, 1_000_000) {
		get(keyOf(i))
	}
	out.pass("uniform", *reads, uniform, byKey)
	out.pass("zipf", *reads, zipf, byKey) // warms up; the next pass replaces its figures
	out.pass("zipf", *reads, zipf, byKey)
	out.pass("absent", *reads, func() int { return *rows + uniform() }, byKey)
	out.memory()
	if routes == nil || *step != "read" {
		return
	}
	out.pass("index", max(*reads/10, 1), uniform, func(i int) func() *routesv1.Route {
		cert := rowOf(i).Cert
		return func() *routesv1.Route {
			row, _, err := routes.GetByCert(ctx, cert)
			check(err)
			return row.Value
		}
	})
}
