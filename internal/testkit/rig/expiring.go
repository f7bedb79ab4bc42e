package rig

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// Expiring is a simulated bucket whose keys expire, and a directory for the artifacts of its folds.
type Expiring struct {
	*testing.T
	Bucket    *kvtest.Log
	Artifacts string
	Journal   runtime.JournalOptions // of the nodes that start from now on
}

func WithExpiring(t *testing.T, history int, limits kvtest.Limits, test func(*Expiring)) {
	synctest.Test(t, func(t *testing.T) {
		log := kvtest.NewLog(kvtest.Options{Bucket: "test", History: history, Limits: limits})
		test(&Expiring{T: t, Bucket: log, Artifacts: t.TempDir()})
	})
}

// Pass advances the time, and lets the folds finish what is due.
func (e *Expiring) Pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (e *Expiring) Session(id int64, user string, ttl time.Duration) {
	value, err := proto.Marshal(&foldtestv1.Session{User: user})
	testkit.Must(e, err)
	_, err = e.Bucket.Put(e.Context(), ft.SessionKey{Region: "r", ID: id}.String(), value, kv.PutOptions{TTL: ttl})
	testkit.Must(e, err)
}

func (e *Expiring) Routes(domains ...string) {
	for _, d := range domains {
		SetRoute(e, e.Bucket, Route("t", d, "n"))
	}
}

func (e *Expiring) Source() *artifact.LocalSource {
	return &artifact.LocalSource{Dir: e.Artifacts, Scratch: e.TempDir(), Artifact: artifact.Options{Kinds: []store.Kind{logstore.Kind()}}}
}

// ExpiringNode is a fold of the table Session, which drops rows, of Route, which keeps them, or of both.
type ExpiringNode struct {
	e        *Expiring
	Dir      string
	Fold     *runtime.Fold
	sessions ft.SessionTable
	routes   ft.RouteTable

	mu     sync.Mutex
	Events []string // of Session
}

func (e *Expiring) Node(dir, tables string, o runtime.RepairOptions) *ExpiringNode {
	n := &ExpiringNode{e: e, Dir: dir}
	options := runtime.Options{Logger: Quiet, Repair: o, Journal: e.Journal}
	b := runtime.NewBuilder(e.Bucket, OpenStore(e, Backends[0], dir), options)
	var err error
	if strings.Contains(tables, "Session") {
		n.sessions, err = ft.RegisterSession(b, ft.WithSessionHooks(ft.SessionHookFuncs{Apply: n.record}))
		testkit.Must(e, err)
	}
	if strings.Contains(tables, "Route") {
		n.routes, err = ft.RegisterRoute(b)
		testkit.Must(e, err)
	}
	n.Fold, err = b.Start(e.Context())
	testkit.Must(e, err)
	e.Cleanup(func() { _ = n.Fold.Close() })
	synctest.Wait()
	return n
}

func (n *ExpiringNode) record(_ context.Context, events []ft.SessionEvent) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, ev := range events {
		n.Events = append(n.Events, fmt.Sprint(ev.Op, " ", ev.Key.ID))
	}
	return nil
}

func (n *ExpiringNode) Close() {
	synctest.Wait()
	testkit.Must(n.e, n.Fold.Close())
}

func (n *ExpiringNode) Export(name string) {
	synctest.Wait()
	_, err := n.Fold.Export(n.e.Context(), filepath.Join(n.e.Artifacts, name))
	testkit.Must(n.e, err)
}

func (n *ExpiringNode) WantUsers(want string) {
	n.e.Helper()
	var users []string
	for _, row := range Collect(n.e, n.sessions.List(n.e.Context(), ft.SessionAll())) {
		users = append(users, row.Value.GetUser())
	}
	if s := n.Fold.Status(); strings.Join(users, " ") != want || s.Ready() != nil {
		n.e.Fatalf("sessions of %v, want %q; ready: %v", users, want, s.Ready())
	}
}

func (n *ExpiringNode) WantRoutes(want, unconfirmed string) {
	n.e.Helper()
	var domains []string
	for _, row := range Collect(n.e, n.routes.List(n.e.Context(), ft.RouteAll())) {
		domains = append(domains, row.Key.Domain)
	}
	keys := Collect(n.e, n.Fold.Unconfirmed(n.e.Context()))
	s, marked := n.Fold.Status(), strings.ReplaceAll(strings.Join(keys, " "), "route.t.", "")
	if strings.Join(domains, " ") != want || marked != unconfirmed || s.Unconfirmed != uint64(len(keys)) || s.Ready() != nil {
		n.e.Fatalf("routes %v, of which %q (%d) are unconfirmed; want %q and %q; ready: %v", domains, marked, s.Unconfirmed, want, unconfirmed, s.Ready())
	}
}

func (n *ExpiringNode) WantPending(want string) {
	n.e.Helper()
	if n.Fold.Status().Owed != want {
		n.e.Fatalf("pending audit %q, want %q", n.Fold.Status().Owed, want)
	}
}

var (
	ByAge     = kvtest.Limits{MaxAge: time.Minute}
	ByTTL     = kvtest.Limits{AllowTTL: true}
	Continues = runtime.RepairOptions{Mode: runtime.RepairContinue}
)
