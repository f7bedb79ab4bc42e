//go:build ignore

package main

import (
	"crypto/sha256"
	"fmt"
	"log"
	"os"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"
)

type side interface {
	reader() reader
	setRoute(m *Route, exists bool)
	setRule(m *Rule, exists bool)
	close()
}

// reader is for one goroutine. A lookup returns nil if there is no row.
type reader interface {
	get(tenant, domain string) *Route
	byCert(cert []byte) *Route
	byHost(host string) *Route
	byURL(host, path string) *Rule
	list(dst []*Route, tenant string) []*Route
	byNode(dst []*Route, node string) []*Route
}

// report is what one process has measured. Digests has a hash of the rows that each kind of lookup has returned.
type report struct {
	Figures map[string]float64
	Digests map[string]string
}

// asker runs queries, checks each answer, and keeps the last one.
type asker struct {
	reader
	kind   string
	routes []*Route
	rule   *Rule
}

func (a *asker) ask(q *query) {
	var route *Route
	a.routes = a.routes[:0]
	switch a.kind {
	case "get":
		route = a.get(q.a, q.b)
	case "unique", "absent":
		route = a.byCert(q.cert)
	case "host":
		route = a.byHost(q.a)
	case "url":
		a.rule = a.byURL(q.a, q.b)
	case "list":
		a.routes = a.list(a.routes, q.a)
	case "listby":
		a.routes = a.byNode(a.routes, q.a)
	}
	if got := route.GetDomain() + a.rule.GetService(); got != q.want || len(a.routes) != q.count {
		log.Fatalf("%s, %s: got %q and %d rows for %+v", *only, a.kind, got, len(a.routes), *q)
	}
	if route != nil {
		a.routes = append(a.routes, route)
	}
}

// digest hashes the answers, without the weights that updates change. The order of a list depends on a side's encoding of keys.
func (a *asker) digest(queries []query) string {
	h := sha256.New()
	for i := range queries {
		a.ask(&queries[i])
		slices.SortFunc(a.routes, func(x, y *Route) int { return strings.Compare(x.Domain, y.Domain) })
		for _, m := range a.routes {
			m = proto.CloneOf(m)
			m.Weight = 0
			h.Write(must(proto.Marshal(m)))
		}
		h.Write(append(must(proto.Marshal(a.rule)), 0))
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

func cpu(clock int32) time.Duration {
	var t unix.Timespec
	check(unix.ClockGettime(clock, &t))
	return time.Duration(t.Nano())
}

// awaitIdle waits until background work, such as compactions, has ended.
func awaitIdle() {
	for used := time.Second; used > 30*time.Millisecond; {
		used = -cpu(unix.CLOCK_PROCESS_CPUTIME_ID)
		time.Sleep(1200 * time.Millisecond)
		used += cpu(unix.CLOCK_PROCESS_CPUTIME_ID)
	}
}

// pass asks queries from several threads for a while, each from a random point on. The CPU is that of those threads.
func pass(s side, kind string, queries []query, threads int) (cpuUS, p99US, allocs float64) {
	var (
		wg            sync.WaitGroup
		asked, spent  atomic.Int64
		before, after runtime.MemStats
		samples       = make([][]time.Duration, threads)
	)
	runtime.ReadMemStats(&before)
	for i := range threads {
		wg.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			a, n := asker{reader: s.reader(), kind: kind}, 0
			at := int(time.Now().UnixNano()*7919) & (len(queries) - 1)
			began := cpu(unix.CLOCK_THREAD_CPUTIME_ID)
			for ; n%512 != 0 || cpu(unix.CLOCK_THREAD_CPUTIME_ID)-began < *length; n++ {
				q := &queries[(at+n)&(len(queries)-1)]
				if n%8 != 0 {
					a.ask(q)
				} else {
					t := time.Now()
					a.ask(q)
					samples[i] = append(samples[i], time.Since(t))
				}
			}
			spent.Add(int64(cpu(unix.CLOCK_THREAD_CPUTIME_ID) - began))
			asked.Add(int64(n))
		})
	}
	wg.Wait()
	runtime.ReadMemStats(&after)
	took, n := slices.Sorted(slices.Values(slices.Concat(samples...))), float64(asked.Load())
	return float64(spent.Load()) / n / 1e3, float64(took[len(took)*99/100]) / 1e3, float64(after.Mallocs-before.Mallocs) / n
}

// paced asks queries at a steady rate, as a router does, and returns their median time. Caches are colder than in a pass.
func paced(s side, kind string, queries []query) (medianUS float64) {
	a, took := asker{reader: s.reader(), kind: kind}, make([]time.Duration, int(pacedFor.Seconds()*float64(*rate)))
	for n, start := 0, time.Now(); n < len(took); n++ {
		if n%10 == 0 {
			time.Sleep(time.Until(start.Add(time.Duration(n) * time.Second / time.Duration(*rate))))
		}
		began := time.Now()
		a.ask(&queries[(len(queries)/2+n)%len(queries)])
		took[n] = time.Since(began)
	}
	took = took[len(took)/2:] // the first half still profits from the last pass
	slices.Sort(took)
	return float64(took[len(took)/2]) / 1e3
}

// stream makes up to 1,000 updates a second, until the result is called. That returns their rate.
func stream(s side) (stop func() float64) {
	var stopped atomic.Bool
	rate, began := make(chan float64), time.Now()
	go func() {
		n := 0
		for r := source(7, int(began.UnixNano())); !stopped.Load(); n++ {
			time.Sleep(time.Until(began.Add(time.Duration(n) * time.Millisecond)))
			update(s, n, r)
		}
		rate <- float64(n) / time.Since(began).Seconds()
	}()
	return func() float64 { stopped.Store(true); return <-rate }
}

func heapMB() float64 {
	runtime.GC()
	runtime.GC() // empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc) / (1 << 20)
}

func measure(s side) report {
	out, all := report{map[string]float64{}, map[string]string{}}, map[string][]query{}
	out.Figures["heap-mb"] = heapMB()
	for _, kind := range []string{"list", "listby"} { // a resident table builds a list when it is first asked for
		a, before := asker{reader: s.reader(), kind: kind}, heapMB()
		began := time.Now()
		a.ask(new(queryOf(kind, source(8, 0))))
		out.Figures[kind+" first-ms"] = time.Since(began).Seconds() * 1000
		out.Figures[kind+" added-mb"] = heapMB() - before
	}
	run := func(kind, mode string, threads int) {
		if *profile != "" {
			check(pprof.StartCPUProfile(must(os.Create(strings.Join([]string{*profile, *only, kind, mode}, "-")))))
			defer pprof.StopCPUProfile()
		}
		f := out.Figures
		f[kind+" "+mode], f[kind+" p99-"+mode], f[kind+" allocs-"+mode] = pass(s, kind, all[kind], threads)
	}
	for _, kind := range strings.Split(*kinds, ",") {
		all[kind] = make([]query, 1<<16)
		for i, r := 0, source(8, 0); i < len(all[kind]); i++ {
			all[kind][i] = queryOf(kind, r)
		}
	}
	for _, kind := range strings.Split(*kinds, ",") {
		a := asker{reader: s.reader(), kind: kind}
		out.Digests[kind] = a.digest(all[kind][:2000])
		for i, r := 0, source(9, 0); i < 10_000; i++ { // warms up
			a.ask(new(queryOf(kind, r)))
		}
		run(kind, "alone", 1)
		run(kind, "two", 2)
		out.Figures[kind+" paced"] = paced(s, kind, all[kind])
	}
	stop := stream(s)
	for _, kind := range strings.Split(*kinds, ",") {
		run(kind, "updates", 1)
	}
	out.Figures["updates/s"] = stop()
	return out
}
