package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	lf "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// steppedStore calls a function once at a moment that a test has chosen.
type steppedStore struct {
	store.Store
	steps sync.Map // a func() error by the name of its moment
}

func (s *steppedStore) at(moment string, f func() error) { s.steps.Store(moment, f) }

func (s *steppedStore) reach(moment string) error {
	if f, ok := s.steps.LoadAndDelete(moment); ok {
		return f.(func() error)()
	}
	return nil
}

func (s *steppedStore) Apply(ctx context.Context, b *store.Batch, c kv.Cursor) error {
	if len(b.Updates) == 0 {
		return s.Store.Apply(ctx, b, c)
	}
	if err := s.reach("before a commit"); err != nil {
		return err
	}
	return errors.Join(s.Store.Apply(ctx, b, c), s.reach("after a commit"))
}

func (s *steppedStore) Snapshot() (store.Snapshot, error) {
	if err := s.reach("before a snapshot"); err != nil {
		return nil, err
	}
	snap, err := s.Store.Snapshot()
	return snap, errors.Join(err, s.reach("after a snapshot"))
}

// listed is a fold with a resident table of services.
type listed struct {
	*rig.Tables
	t        *testing.T
	log      *kvtest.Log
	store    *steppedStore
	services lf.ServiceTable
}

// What listed.show returns before and after listed.change.
const (
	listsBefore = "eu: 1eu 2eu 3eu; us: 4us; all: 1eu 2eu 3eu 4us"
	listsAfter  = "eu: 3eu/new 5eu; us: 2us 4us; all: 2us 3eu/new 4us 5eu"
)

func startListed(t *testing.T) *listed {
	l := &listed{t: t, log: rig.NewLog(), store: &steppedStore{Store: rig.OpenStore(t, rig.Backends[0], t.TempDir())}}
	for i, zone := range []string{"eu", "eu", "eu", "us"} {
		testkit.Value(lf.NewServiceWriter(l.log).Put(t.Context(), serviceIn(zone, uint32(i+1), "")))
	}
	b := runtime.NewBuilder(l.log, l.store, runtime.Options{Logger: rig.Quiet})
	l.services = testkit.Value(lf.RegisterService(b, runtime.Resident()))
	l.Tables = &rig.Tables{Fold: testkit.Value(b.Start(testkit.Context(t)))}
	t.Cleanup(func() { _ = l.Fold.Close() })
	l.CaughtUp(t, l.log)
	return l
}

func serviceIn(zone string, id uint32, path string) *lookedv1.Service {
	return &lookedv1.Service{Tenant: "acme", Id: id, Rank: int64(id), Zone: zone, Path: path}
}

// change deletes a row, moves one, changes one and adds one, in a batch.
func (l *listed) change() {
	batch, w := runtime.NewBatch(l.log), lf.NewServiceWriter(l.log)
	w.DeleteIn(batch, lf.ServiceKey{Tenant: "acme", ID: 1})
	w.PutIn(batch, serviceIn("us", 2, ""))
	w.PutIn(batch, serviceIn("eu", 3, "/new"))
	w.PutIn(batch, serviceIn("eu", 5, ""))
	testkit.Must(l.t, batch.Commit(testkit.Context(l.t)))
	l.CaughtUp(l.t, l.log)
}

func showServices(rows iter.Seq2[lf.ServiceKey, *lookedv1.Service]) string {
	var all []string
	for k, s := range rows {
		all = append(all, fmt.Sprint(k.ID, s.Zone, s.Path))
	}
	return strings.Join(all, " ")
}

func (l *listed) show() string {
	eu, us := showServices(l.services.PeekAllByZone("eu")), showServices(l.services.PeekAllByZone("us"))
	return fmt.Sprintf("eu: %s; us: %s; all: %s", eu, us, showServices(l.services.PeekAll(lf.ServiceAll())))
}

func (l *listed) want(want string) {
	l.t.Helper()
	if got := l.show(); got != want {
		l.t.Errorf("the lists are %q, want %q", got, want)
	}
}

func TestFirstListDuringACommit(t *testing.T) {
	for _, c := range []struct {
		moment string
		err    error
	}{{"before a commit", nil}, {"before a commit", errors.New("the commit fails once")}, {"after a commit", nil}} {
		l := startListed(t)
		during := make(chan string, 1)
		l.store.at(c.moment, func() error {
			during <- l.show()
			return c.err
		})
		l.change()
		if got := testkit.Receive(t, "the lists", during); got != listsBefore {
			t.Errorf("%v: the lists are %q, want %q", c, got, listsBefore)
		}
		l.want(listsAfter)
	}
}

func TestCommitDuringAFirstList(t *testing.T) {
	for _, moment := range []string{"before a snapshot", "after a snapshot"} {
		l := startListed(t)
		l.store.at(moment, func() error {
			l.change()
			return nil
		})
		l.want(listsAfter)
	}
}

func TestFirstListWithoutTheStore(t *testing.T) {
	closed := startListed(t)
	closed.Close(t)
	closed.want(listsBefore)

	failing := startListed(t)
	failing.store.at("before a snapshot", func() error { return errors.New("the disk fails") })
	failing.want(listsBefore)
	failing.change()
	failing.want(listsAfter)
}

func TestAChangedMessageKeepsItsPlaceInLists(t *testing.T) {
	l := startListed(t)
	shared, _ := l.services.Peek(lf.ServiceKey{Tenant: "acme", ID: 1})
	shared.Zone, shared.Id = "us", 9
	l.want(strings.ReplaceAll(listsBefore, "1eu", "1us"))
	l.change()
	l.want(listsAfter)
}

func TestALoopOverAListSeesOneCommitAndDelaysNone(t *testing.T) {
	l := startListed(t)
	change := sync.OnceFunc(l.change)
	var all, eu []uint32
	for outer := range l.services.PeekAll(lf.ServiceByTenant("acme")) {
		if all = append(all, outer.ID); len(all) > 1 {
			continue
		}
		for inner := range l.services.PeekAllByZone("eu") {
			change()
			eu = append(eu, inner.ID)
		}
	}
	if !slices.Equal(all, []uint32{1, 2, 3, 4}) || !slices.Equal(eu, []uint32{1, 2, 3}) {
		t.Errorf("the loops got %v and %v", all, eu)
	}
	l.want(listsAfter)
}

// Each batch gives all rows the next number. A list has one number, and no read has a lower one than an earlier read.
func TestListsSeeWholeBatches(t *testing.T) {
	l := startListed(t)
	const rows = 50
	write := func(n int) {
		batch := runtime.NewBatch(l.log)
		for id := range uint32(rows) {
			s := serviceIn("eu", id, "")
			s.Padding, s.Rank = strings.Repeat("n", n), int64((int(id)+n)%rows)
			lf.NewServiceWriter(l.log).PutIn(batch, s)
		}
		testkit.Must(t, batch.Commit(testkit.Context(t)))
		l.CaughtUp(t, l.log)
	}
	write(0)
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	reading := make(chan bool, 2)
	read := func(list iter.Seq2[lf.ServiceKey, *lookedv1.Service]) {
		reading <- true
		for !stop.Load() {
			before, _ := l.services.Peek(lf.ServiceKey{Tenant: "acme"})
			var numbers []int
			for _, s := range list {
				numbers = append(numbers, len(s.Padding))
			}
			if len(numbers) != rows || slices.Min(numbers) != slices.Max(numbers) || numbers[0] < len(before.Padding) {
				t.Errorf("after a row of batch %d, a list has rows of %v", len(before.Padding), numbers)
				return
			}
		}
	}
	wg.Go(func() { read(l.services.PeekAll(lf.ServiceAll())) })
	wg.Go(func() { read(l.services.PeekAllByRank("eu")) })
	for range cap(reading) {
		testkit.Receive(t, "a reader", reading)
	}
	for n := range 30 {
		write(n + 1)
	}
}

func TestListsAllocateNothing(t *testing.T) {
	l, acme := startListed(t), lf.ServiceByTenant("acme")
	var found int
	allocs := testing.AllocsPerRun(100, func() {
		found = 0
		for range l.services.PeekAll(acme) {
			found++
		}
		for range l.services.PeekAllByZone("eu") {
			found++
		}
	})
	if found != 7 || allocs > 0 {
		t.Errorf("%d rows, %v allocations", found, allocs)
	}
}

func TestARefusedPrefixHasNoRowsInMemory(t *testing.T) {
	refused := runtime.InvalidPrefix[lf.ServiceKey](errors.New("malformed"))
	if got := showServices(startListed(t).services.PeekAll(refused)); got != "" {
		t.Errorf("it has %s", got)
	}
}
