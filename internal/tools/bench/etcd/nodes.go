//go:build ignore

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/nats-io/nats.go"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/runtime"
)

// Both sides store the messages of the tunnel router example, of about 150 bytes. Each write is to a new key.
var padding = strings.Repeat("s", 110)

func rule(i int64) *tunnelsv1.Rule {
	return &tunnelsv1.Rule{Host: fmt.Sprintf("h%09d.example.com", i), Path: "/api", Service: padding}
}

func tunnel(service string, i int) *tunnelsv1.Tunnel {
	return &tunnelsv1.Tunnel{Service: service, Node: fmt.Sprint("n", i), Address: padding}
}

// policyNode is a client, with its own connection, of a bucket or a key prefix with rules.
type policyNode interface {
	put(*tunnelsv1.Rule)
	// putBoth writes two rows atomically.
	putBoth(a, b *tunnelsv1.Rule)
	// campaign returns once this node leads. put is then refused if another does.
	campaign(ttl time.Duration) (put func(*tunnelsv1.Rule), resign func())
	close()
}

// tunnelNode is the same for tunnels.
type tunnelNode interface {
	put(*tunnelsv1.Tunnel)
	// hasFresh reports whether the row exists, as of the call or later.
	hasFresh(*tunnelsv1.Tunnel) bool
	// session returns a put whose rows are deleted when this process dies.
	session(ttl time.Duration) (put func(*tunnelsv1.Tunnel))
	// watch calls f for each later change, from another goroutine.
	watch(f func(service string, deleted bool))
	close()
}

func (s server) policy(name string) policyNode {
	if s.kind == "fold" {
		return foldPolicy{openFold(s, name, tunnelsv1fold.Policy)}
	}
	return etcdPolicy{openEtcd(s, name)}
}

func (s server) tunnels(name string) tunnelNode {
	if s.kind == "fold" {
		return foldTunnels{openFold(s, name, tunnelsv1fold.Tunnels)}
	}
	return etcdTunnels{openEtcd(s, name)}
}

type foldNode[T any] struct {
	nc *nats.Conn
	db *fold.DB[T]
}

func openFold[T any](s server, bucket string, schema runtime.Schema[T]) foldNode[T] {
	nc := rig.Must(fold.Connect(ctx, s.URL))
	return foldNode[T]{nc, rig.Must(fold.Open(ctx, nc, rig.TempDir(), schema, fold.CreateBucket(fold.BucketConfig{}),
		fold.Logger(slog.New(slog.DiscardHandler)), func(c *fold.Config) {
			c.BucketName = bucket
			if *role == "crowd" { // 200 stores on one disk would take long to create, and the server has the same work
				c.Store.FS, c.Store.MinFreeBytes, c.Store.BallastBytes, c.HTTP.NoSocket = vfs.NewMem(), -1, -1, true
			}
		}))}
}

func (n foldNode[T]) close() {
	rig.Check(n.db.Close())
	n.nc.Close()
}

type foldPolicy struct {
	foldNode[tunnelsv1fold.PolicyTables]
}

func (n foldPolicy) put(r *tunnelsv1.Rule) { rig.Must(n.db.Tables.Rule.Put(ctx, r)) }

func (n foldPolicy) putBoth(a, b *tunnelsv1.Rule) {
	batch := n.db.NewBatch()
	n.db.Tables.Rule.PutIn(batch, a)
	n.db.Tables.Rule.PutIn(batch, b)
	rig.Check(batch.Commit(ctx))
}

func (n foldPolicy) campaign(ttl time.Duration) (func(*tunnelsv1.Rule), func()) {
	leading, cancel := context.WithCancel(ctx)
	won, ended := make(chan *fold.Term, 1), make(chan error, 1)
	go func() {
		ended <- n.db.Lead(leading, ttl, func(_ context.Context, term *fold.Term) error {
			won <- term
			return nil
		})
	}()
	var leader tunnelsv1fold.PolicyTables
	select {
	case term := <-won:
		leader = n.db.With(term)
	case err := <-ended:
		rig.Fatalf("lead: %v", err)
	}
	resign := func() {
		cancel()
		<-ended
	}
	return func(r *tunnelsv1.Rule) { rig.Must(leader.Rule.Put(ctx, r)) }, resign
}

type foldTunnels struct {
	foldNode[tunnelsv1fold.TunnelsTables]
}

func (n foldTunnels) put(t *tunnelsv1.Tunnel) { rig.Must(n.db.Tables.Tunnel.Put(ctx, t)) }

func (n foldTunnels) hasFresh(t *tunnelsv1.Tunnel) bool {
	rig.Check(n.db.Sync(ctx))
	_, ok, err := n.db.Tables.Tunnel.Get(ctx, tunnelsv1fold.TunnelKey{Service: t.Service, Node: t.Node})
	rig.Check(err)
	return ok
}

func (n foldTunnels) session(ttl time.Duration) func(*tunnelsv1.Tunnel) {
	held := make(chan struct{})
	noteHeld := sync.OnceFunc(func() { close(held) })
	owner := n.db.With(rig.Must(n.db.StartSession(ttl, func(context.Context, *fold.Session) error {
		noteHeld()
		return nil
	})))
	<-held
	return func(t *tunnelsv1.Tunnel) { rig.Must(owner.Tunnel.Put(ctx, t)) }
}

func (n foldTunnels) watch(f func(string, bool)) {
	go func() {
		for e, err := range n.db.Tables.Tunnel.Watch(ctx, nil) {
			if _, lagged := errors.AsType[*runtime.LaggedError](err); lagged {
				rig.Check(err)
			} else if err == nil {
				f(e.Key.Service, e.Op != fold.OpPut)
			}
		}
	}()
}

type etcdNode struct {
	c      *clientv3.Client
	prefix string
}

func openEtcd(s server, name string) etcdNode {
	config := clientv3.Config{Endpoints: []string{s.URL}, Logger: zap.NewNop()}
	return etcdNode{rig.Must(clientv3.New(config)), name + "/"}
}

func (n etcdNode) close() { _ = n.c.Close() }

func (n etcdNode) lease(ttl time.Duration) *concurrency.Session {
	return rig.Must(concurrency.NewSession(n.c, concurrency.WithTTL(int(ttl/time.Second))))
}

func encode(m proto.Message) string { return string(rig.Must(proto.Marshal(m))) }

type etcdPolicy struct{ etcdNode }

func (n etcdPolicy) op(r *tunnelsv1.Rule) clientv3.Op {
	return clientv3.OpPut(n.prefix+"rule/"+r.Host+r.Path, encode(r))
}

func (n etcdPolicy) put(r *tunnelsv1.Rule) { rig.Must(n.c.Do(ctx, n.op(r))) }

func (n etcdPolicy) putBoth(a, b *tunnelsv1.Rule) {
	rig.Must(n.c.Txn(ctx).Then(n.op(a), n.op(b)).Commit())
}

func (n etcdPolicy) campaign(ttl time.Duration) (func(*tunnelsv1.Rule), func()) {
	e := concurrency.NewElection(n.lease(ttl), n.prefix+"leader")
	rig.Check(e.Campaign(ctx, "me"))
	leads := clientv3.Compare(clientv3.CreateRevision(e.Key()), "=", e.Rev())
	return func(r *tunnelsv1.Rule) {
		if !rig.Must(n.c.Txn(ctx).If(leads).Then(n.op(r)).Commit()).Succeeded {
			rig.Fatalf("etcd's leader was fenced out")
		}
	}, func() { rig.Check(e.Resign(ctx)) }
}

type etcdTunnels struct{ etcdNode }

func (n etcdTunnels) key(t *tunnelsv1.Tunnel) string { return n.prefix + t.Service + "/" + t.Node }

func (n etcdTunnels) put(t *tunnelsv1.Tunnel) { rig.Must(n.c.Put(ctx, n.key(t), encode(t))) }

func (n etcdTunnels) hasFresh(t *tunnelsv1.Tunnel) bool {
	found := rig.Must(n.c.Get(ctx, n.key(t))).Kvs // linearizable by default
	return len(found) == 1 && proto.Unmarshal(found[0].Value, new(tunnelsv1.Tunnel)) == nil
}

func (n etcdTunnels) session(ttl time.Duration) func(*tunnelsv1.Tunnel) {
	owned := clientv3.WithLease(n.lease(ttl).Lease())
	return func(t *tunnelsv1.Tunnel) { rig.Must(n.c.Put(ctx, n.key(t), encode(t), owned)) }
}

func (n etcdTunnels) watch(f func(string, bool)) {
	changes := n.c.Watch(ctx, n.prefix, clientv3.WithPrefix())
	go func() {
		for batch := range changes {
			for _, e := range batch.Events {
				f(strings.Split(string(e.Kv.Key), "/")[1], e.Type == clientv3.EventTypeDelete)
			}
		}
	}()
}
