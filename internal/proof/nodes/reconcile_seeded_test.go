package nodes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime/kv"
)

// outside is an unreliable service that should hold the port of each row.
type outside struct {
	t       *testing.T
	mu      sync.Mutex
	rng     *rand.Rand
	ports   map[string]uint32
	healthy bool
	terms   atomic.Int64
}

// request takes some time and calls do. It may fail before or after that.
func (o *outside) request(ctx context.Context, do func()) error {
	o.mu.Lock()
	delay, fault := time.Duration(o.rng.IntN(500))*time.Millisecond, o.rng.IntN(12)
	o.mu.Unlock()
	if err := backoff.Sleep(ctx, delay); err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case o.healthy || fault > 2:
		do()
		return nil
	case fault == 0:
		panic(errOutside)
	case fault == 1:
		do()
	}
	return errOutside
}

// control runs an elected controller until the process ends.
func (o *outside) control(p *foldtest.Process[ft.TestTables]) {
	routes := p.Tables.Route
	var working sync.Map
	work := func(ctx context.Context, key ft.RouteKey, row *route) error {
		if _, twice := working.LoadOrStore(key, true); twice {
			o.t.Errorf("one process works on %v twice at once", key)
		}
		defer working.Delete(key)
		if row == nil {
			return o.request(ctx, func() { delete(o.ports, key.Domain) })
		}
		failure := o.request(ctx, func() { o.ports[key.Domain] = row.GetPort() })
		_, err := routes.Mutate(ctx, key, stamp)
		return errors.Join(failure, err)
	}
	removeOrphans := func(ctx context.Context) error {
		var domains []string
		if err := o.request(ctx, func() { domains = slices.Sorted(maps.Keys(o.ports)) }); err != nil {
			return err
		}
		for _, domain := range domains {
			has, err := routes.Has(ctx, keyOf(domain))
			if err == nil && !has {
				err = o.request(ctx, func() { delete(o.ports, domain) })
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	_ = p.Elect(o.t.Context(), "ports", 5*time.Second, func(ctx context.Context) error {
		o.terms.Add(1)
		return routes.Reconcile(ctx, work, fold.AfterFirstPass(removeOrphans), fold.RetryBackoff(time.Second, 10*time.Second))
	})
}

func (o *outside) setHealthy(healthy bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.healthy = healthy
}

// story is one seed's run of two candidates.
type story struct {
	*world
	rng     *rand.Rand
	outside *outside
	nodes   []*foldtest.Process[ft.TestTables]
}

// change makes n changes, with a pause of up to longest after each.
func (s *story) change(n int, longest time.Duration) {
	for range n {
		domain := strconv.Itoa(s.rng.IntN(12))
		if port := s.rng.Uint32N(4); port == 0 {
			s.remove(domain)
		} else {
			s.put(domain, port)
		}
		pass(time.Duration(s.rng.Int64N(int64(longest))))
	}
}

func (s *story) leader() int {
	i := slices.IndexFunc(s.nodes, func(p *foldtest.Process[ft.TestTables]) bool { return len(p.Status().Reconcilers) > 0 })
	if i < 0 {
		s.t.Fatal("no node reconciles")
	}
	return i
}

func (s *story) crash() {
	i := s.leader()
	s.nodes[i].Crash()
	s.change(5, time.Second)
	s.nodes[i] = s.nodes[i].Restart()
	go s.outside.control(s.nodes[i])
}

func (s *story) cutOff() {
	p := s.nodes[s.leader()]
	p.CutOff()
	s.change(10, time.Second)
	pass(10 * time.Second)
	p.Reconnect()
}

// missDeletes makes the leader miss deletes within its term, so that only a repair or an audit finds them.
func (s *story) missDeletes() {
	p := s.nodes[s.leader()]
	s.put("missed", 1)
	pass(5 * time.Second)
	p.CutOff()
	s.remove("missed")
	s.change(5, time.Millisecond)
	s.log.PurgeMarkers()
	p.Reconnect()
	pass(15 * time.Minute)
	if has, err := p.Tables.Route.Has(s.t.Context(), keyOf("missed")); has || err != nil {
		s.t.Fatalf("the fold has not found the delete: %v, %+v", err, p.Status())
	}
}

func (s *story) recreate() {
	p := s.nodes[s.leader()]
	s.log.Recreate()
	s.change(10, time.Second)
	pass(30 * time.Second)
	if r := p.Status().Repair; r == nil || time.Since(r.Began) > time.Minute {
		s.t.Errorf("the leader's last repair is %+v", r)
	}
}

// settle ends the failures, and checks that the outside comes to equal the bucket, and that the calls stop.
func (s *story) settle() {
	s.outside.setHealthy(true)
	defer s.outside.setHealthy(false)
	pass(time.Minute)
	ports := map[string]uint32{}
	for e, err := range s.log.Scan(s.t.Context(), kv.Scope{}) {
		testkit.Must(s.t, err)
		var row route
		testkit.Must(s.t, proto.Unmarshal(e.Value, &row))
		ports[row.GetDomain()] = row.GetPort()
	}
	testkit.Must(s.t, s.outside.request(s.t.Context(), func() { want(s.t, "the outside", fmt.Sprint(s.outside.ports), fmt.Sprint(ports)) }))
	p := s.nodes[s.leader()]
	calls := p.Status().Reconcilers[0].Calls
	pass(15 * time.Second)
	want(s.t, "calls at rest", p.Status().Reconcilers[0].Calls, calls)
}

func TestTheOutsideComesToEqualTheTable(t *testing.T) {
	for seed := range testkit.Seeds(t, 10) {
		inWorld(t, func(t *testing.T, w *world) {
			o := &outside{t: t, rng: rand.New(rand.NewPCG(seed, 1)), ports: map[string]uint32{"orphan": 1}}
			s := &story{world: w, rng: rand.New(rand.NewPCG(seed, 2)), outside: o}
			s.nodes = append(s.nodes, w.Process, w.startNode())
			for _, p := range s.nodes {
				go o.control(p)
			}
			s.settle()
			faults := []func(){s.crash, s.cutOff, s.missDeletes, s.recreate, w.log.LoseWatches}
			for _, i := range s.rng.Perm(len(faults)) {
				s.change(30, 200*time.Millisecond)
				faults[i]()
				s.change(s.rng.IntN(30), 200*time.Millisecond)
				s.settle()
			}
			wantBetween(t, "terms", o.terms.Load(), 3, 10)
		})
	}
}
