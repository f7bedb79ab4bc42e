//go:build ignore

package main

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/tools/bench/rig"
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
	case "get", "get-absent":
		route = a.get(q.a, q.b)
	case "cert", "cert-absent":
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
		rig.Fatalf("%s: got %q and %d rows for %+v", a.kind, got, len(a.routes), *q)
	}
	if route != nil {
		a.routes = append(a.routes, route)
	}
}

// digest hashes the answers, without the weights that updates change. The order of a list depends on a side's encoding
// of keys.
func (a *asker) digest(queries []query) string {
	h := sha256.New()
	for i := range queries {
		a.ask(&queries[i])
		slices.SortFunc(a.routes, func(x, y *Route) int { return strings.Compare(x.Domain, y.Domain) })
		for _, m := range a.routes {
			m = proto.CloneOf(m)
			m.Weight = 0
			h.Write(rig.Must(proto.Marshal(m)))
		}
		h.Write(append(rig.Must(proto.Marshal(a.rule)), 0))
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

func threadCPU() time.Duration  { return readClock(unix.CLOCK_THREAD_CPUTIME_ID) }
func processCPU() time.Duration { return readClock(unix.CLOCK_PROCESS_CPUTIME_ID) }

func readClock(id int32) time.Duration {
	var t unix.Timespec
	rig.Check(unix.ClockGettime(id, &t))
	return time.Duration(t.Nano())
}

// pass asks queries for a while, from a random point on. It returns the CPU that its thread took for each.
func pass(r reader, kind string, queries []query) (cpuUS float64) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	a, asked := asker{reader: r, kind: kind}, 0
	at, began := rand.IntN(len(queries)), threadCPU()
	for ; asked%512 != 0 || threadCPU()-began < *length; asked++ { // reading the clock takes time too
		a.ask(&queries[(at+asked)%len(queries)])
	}
	return rig.Micros(threadCPU()-began) / float64(asked)
}

// concurrentPass asks queries with each reader in a goroutine of its own. It returns the CPU that the process took for
// each query.
func concurrentPass(readers []reader, kind string, queries []query) (cpuUS float64) {
	var stop atomic.Bool
	var total atomic.Int64
	var running sync.WaitGroup

	began := processCPU()
	for _, r := range readers {
		running.Go(func() {
			a := asker{reader: r, kind: kind}
			at := rand.IntN(len(queries))

			asked := 0
			for ; !stop.Load(); asked++ {
				a.ask(&queries[(at+asked)%len(queries)])
			}

			total.Add(int64(asked))
		})
	}

	for processCPU()-began < *length {
		time.Sleep(*length / 10)
	}

	stop.Store(true)
	running.Wait()

	return rig.Micros(processCPU()-began) / float64(total.Load())
}
