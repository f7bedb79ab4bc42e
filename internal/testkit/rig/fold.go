package rig

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"strconv"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// OpenExport opens an imported store for writing.
func OpenExport(b Backend, dir string) (store.Store, error) {
	if b.Name == "logstore" {
		return logstore.Open(dir, logstore.Options{Durability: logstore.None})
	}
	return pebblestore.Open(dir, pebblestore.Options{Durability: pebblestore.None})
}

// Quiet discards what a fold logs.
var Quiet = slog.New(slog.DiscardHandler)

// NewLog returns a simulated bucket "test" with a history of 1.
func NewLog() *kvtest.Log { return NewHistoryLog(1) }

// NewHistoryLog is NewLog with a history of n.
func NewHistoryLog(n int) *kvtest.Log {
	return kvtest.NewLog(kvtest.Options{Bucket: "test", History: n})
}

// Backend opens a store in a directory that stays the same for one test.
type Backend struct {
	Name string
	Open func(dir string) (store.Store, error)
}

var Backends = []Backend{
	{"logstore", func(dir string) (store.Store, error) {
		return logstore.Open(filepath.Join(dir, "fold.log"), logstore.Options{Durability: logstore.None})
	}},
	{"pebble", func(dir string) (store.Store, error) {
		return pebblestore.Open(filepath.Join(dir, "pebble"), pebblestore.Options{Durability: pebblestore.None})
	}},
}

// EachBackend runs a subtest for each kind of store.
func EachBackend(t *testing.T, f func(t *testing.T, b Backend)) {
	for _, b := range Backends {
		t.Run(b.Name, func(t *testing.T) { f(t, b) })
	}
}

func OpenStore(t testing.TB, b Backend, dir string) store.Store {
	t.Helper()
	s, err := b.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Tables are all tables of the test bucket.
type Tables struct {
	Fold     *runtime.Fold
	Routes   ft.RouteTable
	Metas    ft.RouteMetaTable
	Settings ft.SettingsTable
	Sessions ft.SessionTable
	Dropped  ft.DroppedTable
	Halted   ft.HaltedTable
	Docs     ft.DocTable
}

// StartOptions has the options of the fold and of three of its tables.
type StartOptions struct {
	Fold     runtime.Options
	Routes   []runtime.TableOption
	Dropped  []runtime.TableOption
	Sessions []runtime.TableOption
}

// Start starts a fold with all tables. The test's end closes it.
func Start(t testing.TB, bucket runtime.Bucket, s store.Store, o StartOptions) *Tables {
	t.Helper()
	tb, err := TryStart(t, bucket, s, o)
	if err != nil {
		_ = s.Close()
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tb.Fold.Close() })
	return tb
}

// TryStart is Start for a start that may fail. The caller closes the fold, or the store after an error.
func TryStart(t testing.TB, bucket runtime.Bucket, s store.Store, o StartOptions) (*Tables, error) {
	t.Helper()
	if o.Fold.Logger == nil {
		o.Fold.Logger = Quiet
	}
	b := runtime.NewBuilder(bucket, s, o.Fold)
	var tb Tables
	var errs [7]error
	tb.Routes, errs[0] = ft.RegisterRoute(b, o.Routes...)
	tb.Metas, errs[1] = ft.RegisterRouteMeta(b)
	tb.Settings, errs[2] = ft.RegisterSettings(b)
	tb.Sessions, errs[3] = ft.RegisterSession(b, o.Sessions...)
	tb.Dropped, errs[4] = ft.RegisterDropped(b, o.Dropped...)
	tb.Halted, errs[5] = ft.RegisterHalted(b)
	tb.Docs, errs[6] = ft.RegisterDoc(b)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}
	var err error
	tb.Fold, err = b.Start(testkit.Context(t))
	return &tb, err
}

// CaughtUp waits until the fold has all that the log holds.
func (tb *Tables) CaughtUp(t testing.TB, log *kvtest.Log) {
	t.Helper()
	ctx := testkit.Context(t)
	info, err := log.Info(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := tb.Fold.WaitApplied(ctx, runtime.Seq(info.Last)); err != nil {
		t.Fatal(err)
	}
}

func (tb *Tables) Hydrated(t testing.TB) {
	t.Helper()
	if err := tb.Fold.WaitHydrated(testkit.Context(t)); err != nil {
		t.Fatal(err)
	}
}

func (tb *Tables) Close(t testing.TB) {
	t.Helper()
	if err := tb.Fold.Close(); err != nil {
		t.Fatal(err)
	}
}

func Route(tenant, domain, node string) *foldtestv1.Route {
	return &foldtestv1.Route{Tenant: tenant, Domain: domain, NodeId: node}
}

func RouteKey(tenant, domain string) ft.RouteKey { return ft.RouteKey{Tenant: tenant, Domain: domain} }

// Set writes a message under the key that its table would give it, and returns the revision.
func Set(t testing.TB, log *kvtest.Log, key string, m proto.Message) uint64 {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return log.Set(key, string(b))
}

func SetRoute(t testing.TB, log *kvtest.Log, m *foldtestv1.Route) uint64 {
	t.Helper()
	return Set(t, log, RouteKey(m.Tenant, m.Domain).String(), m)
}

func Get[K runtime.Key, V proto.Message](t testing.TB, table *runtime.Table[K, V], k K) (runtime.Row[K, V], bool) {
	t.Helper()
	row, ok, err := table.GetRow(testkit.Context(t), k)
	if err != nil {
		t.Fatal(err)
	}
	return row, ok
}

// WantRoute checks the node of a route. An empty node means that there is no row.
func WantRoute(t testing.TB, tb *Tables, tenant, domain, node string) {
	t.Helper()
	row, ok := Get(t, tb.Routes.Table, RouteKey(tenant, domain))
	if node == "" {
		if ok {
			t.Fatalf("route %s/%s is %v, want none", tenant, domain, row.Value)
		}
		return
	}
	if want := Route(tenant, domain, node); !ok || !proto.Equal(row.Value, want) {
		t.Fatalf("route %s/%s is %v (%v), want %v", tenant, domain, row.Value, ok, want)
	}
}

// FaultStore fails the applies that a test selects.
type FaultStore struct {
	store.Store
	Mu          sync.Mutex
	BeforeApply func(n int, b *store.Batch, c kv.Cursor) error // before the store's own; n counts from 1
	Applies     int
}

func (s *FaultStore) Apply(ctx context.Context, b *store.Batch, c kv.Cursor) error {
	s.Mu.Lock()
	s.Applies++
	n, f := s.Applies, s.BeforeApply
	s.Mu.Unlock()
	if f != nil {
		if err := f(n, b, c); err != nil {
			return err
		}
	}
	return s.Store.Apply(ctx, b, c)
}

// Collect returns the values of a sequence, and fails the test at its first error.
func Collect[T any](t testing.TB, seq func(func(T, error) bool)) []T {
	t.Helper()
	var out []T
	for v, err := range seq {
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, v)
	}
	return out
}

// ErrHook is what a hook returns when a test makes it fail.
var ErrHook = errors.New("hook says no")

// Amount returns the number that a test keeps in the node of a route.
func Amount(r *foldtestv1.Route) int {
	n, _ := strconv.Atoi(r.GetNodeId())
	return n
}
