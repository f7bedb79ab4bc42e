//go:build ignore

package main

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"go.etcd.io/etcd/client/v3/concurrency"

	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/internal/tools/bench/rig"
)

// locker returns a client's function that calls work under a lock. Its calls for one name must not overlap.
func (s server) locker(bucket string) (lock func(name string, work func()), close func()) {
	if s.kind == "fold" {
		n := openFold(s, bucket, tunnelsv1fold.Policy)
		return func(name string, work func()) {
			rig.Check(n.db.Lock(ctx, name, guideTTL, func(context.Context) error {
				work()
				return nil
			}))
		}, n.close
	}

	n := openEtcd(s, bucket)
	session := n.lease(guideTTL) // one for all locks, which is etcd's cheapest use
	return func(name string, work func()) {
		m := concurrency.NewMutex(session, n.prefix+name)
		rig.Check(m.Lock(ctx))
		work()
		rig.Check(m.Unlock(ctx))
	}, n.close
}

// bareLockTime returns the time of the least lock that nats.go allows: a create, and a delete at that revision.
func bareLockTime(s server) float64 {
	js := rig.Must(jetstream.New(rig.Must(nats.Connect(s.URL))))
	defer js.Conn().Close()
	locks := rig.Must(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: unique("bare")}))
	return medianTime(func(r *tunnelsv1.Rule) {
		revision := rig.Must(locks.Create(ctx, r.Host, nil))
		rig.Check(locks.Delete(ctx, r.Host, jetstream.LastRevision(revision)))
	}, time.Second)
}

// locks measures Lock beside etcd's Mutex.
func locks() {
	const rivals = 4
	var times, rates, turns, shares pair
	var bare []float64
	servers := startBoth()
	for range *rounds {
		bare = append(bare, bareLockTime(servers[0]))
		bucket := unique("locks")
		for side, s := range servers {
			var clients [rivals]func(string, func())
			var closers [rivals]func()
			for i := range clients {
				clients[i], closers[i] = s.locker(bucket)
			}

			newName := func(r *tunnelsv1.Rule) { clients[0](r.Host, func() {}) }
			rate(newName, 4, 100*time.Millisecond) // warms up
			times[side] = append(times[side], medianTime(newName, time.Second))
			rates[side] = append(rates[side], rate(newName, 32, 3*time.Second))
			perSecond, leastShare := contend(clients[:], 3*time.Second)
			turns[side], shares[side] = append(turns[side], perSecond), append(shares[side], 100*leastShare)
			for _, close := range closers {
				close()
			}
		}
	}
	times.note("Locks with new names: time of one, ms")
	table.Add("The same with bare nats.go, which neither syncs nor renews", "fold", bare...)
	rates.note("Locks with new names: number a second, 32 callers")
	turns.note("One lock, 4 nodes that each work for 1 ms: number a second")
	shares.note("The same: share of the node with the fewest turns, %")
}

// contend has the clients take one lock again and again for d.
func contend(clients []func(string, func()), d time.Duration) (perSecond, leastShare float64) {
	var holders atomic.Int32
	work := func() {
		if n := holders.Add(1); n != 1 {
			rig.Fatalf("a lock has %d holders", n)
		}
		time.Sleep(time.Millisecond)
		holders.Add(-1)
	}
	counts, began := make([]int, len(clients)), time.Now()
	parallel(len(clients), len(clients), func(i int) {
		for ; time.Since(began) < d; counts[i]++ {
			clients[i]("shared", work)
		}
	})
	total, least := 0, counts[0]
	for _, n := range counts {
		total, least = total+n, min(least, n)
	}
	return float64(total) / time.Since(began).Seconds(), float64(least) / float64(total)
}
