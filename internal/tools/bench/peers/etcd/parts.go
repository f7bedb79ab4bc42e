//go:build ignore

package main

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
)

const (
	shortTTL  = 3 * time.Second
	guideTTL  = 10 * time.Second // the one that fold's guides use
	ownedRows = 1000
	crowdSize = 200
)

var (
	serial                 atomic.Int64
	freshReads, staleReads int
)

func unique(prefix string) string { return fmt.Sprint(prefix, serial.Add(1)) }

// parallel calls f for 0 to n-1, at most width at a time.
func parallel(n, width int, f func(int)) {
	var next atomic.Int64
	var all sync.WaitGroup
	for range width {
		all.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				f(i)
			}
		})
	}
	all.Wait()
}

// runChild runs until it is killed, or its parent is gone.
func runChild(role string, args []string) {
	s, name, ttl := server{kind: args[0], addr: args[1]}, args[2], get(time.ParseDuration(args[3]))
	orders := bufio.NewScanner(os.Stdin)
	switch role {
	case "candidate":
		node := s.policy(name)
		for orders.Scan() {
			say("campaigns")
			put, resign := node.campaign(ttl)
			put(rule(serial.Add(1)))
			say("wrote")
			orders.Scan()
			say("resigns")
			resign()
		}
	case "owner":
		put := s.tunnels("owned").session(ttl)
		parallel(ownedRows, 32, func(i int) { put(tunnel(name, i)) })
		say("wrote")
	case "crowd":
		parallel(crowdSize, 8, func(i int) {
			node := s.tunnels(name)
			if s.kind == "etcd" { // a fold always has a watch
				node.watch(func(string, bool) {})
			}
			node.session(ttl)(tunnel("crowd", i))
		})
		say("wrote")
	}
	orders.Scan()
}

// elections times from a leader's end to its successor's first fenced write. The time is spent waiting, so several elections
// run side by side. Random pauses spread the end over the period of the heartbeats and polls.
func elections() {
	const lanes = 7 // for each TTL
	var mu sync.Mutex
	var killed, resigned, resignedLong pair
	for side, s := range startBoth() {
		var ready, finished sync.WaitGroup
		ready.Add(2 * lanes)
		finished.Add(2 * lanes)
		parallel(2*lanes, 2*lanes, func(lane int) {
			name, ttl := unique("election"), []time.Duration{shortTTL, guideTTL}[lane%2]
			a, b := s.child("candidate", name, ttl), s.child("candidate", name, ttl)
			defer a.kill()
			defer b.kill()
			defer finished.Wait() // exits would disturb the other lanes
			defer finished.Done()
			takeOver := func(p *proc, into *pair, end func() time.Time) {
				time.Sleep(500*time.Millisecond + rand.N(1500*time.Millisecond))
				ended := end()
				took := millis(p.expect("wrote").Sub(ended))
				mu.Lock()
				defer mu.Unlock()
				into[side] = append(into[side], took)
			}
			campaign := func(p *proc) { p.send("campaign"); p.expect("campaigns") }
			resign := func(p *proc) func() time.Time {
				return func() time.Time { p.send("resign"); return p.expect("resigns") }
			}
			campaign(a)
			a.expect("wrote")
			time.Sleep(rand.N(time.Second))
			campaign(b)
			ready.Done()
			ready.Wait()
			if ttl == guideTTL {
				takeOver(b, &resignedLong, resign(a))
				campaign(a)
				takeOver(a, &resignedLong, resign(b))
				return
			}
			takeOver(b, &resigned, resign(a))
			campaign(a)
			takeOver(a, &killed, b.kill)
		})
	}
	heading("From a leader's end to the first write of the next, ms (lower is better)")
	killed.row("kill -9, TTL 3 s: median", 0.5)
	killed.row("  worst", 1)
	resigned.row("resign, TTL 3 s: median", 0.5)
	resigned.row("  worst", 1)
	resignedLong.row("resign, TTL 10 s: median", 0.5)
	resignedLong.row("  worst", 1)
}

// owners times from the kill of an owner until another node's watch has seen all its rows go.
func owners() {
	type seen struct{ first, last time.Time }
	const perSide = 5
	var gone, spread pair
	var mu sync.Mutex
	waiting := map[string]chan seen{}
	servers := startBoth()
	for _, s := range servers {
		// With fold these two are the cleaners, which end no session in their first 6.5 s.
		a, b := s.tunnels("owned"), s.tunnels("owned")
		defer a.close()
		defer b.close()
		a.session(guideTTL)
		b.session(guideTTL)
		deletes, first := map[string]int{}, map[string]time.Time{}
		a.watch(func(service string, deleted bool) {
			if !deleted {
				return
			}
			if deletes[service]++; deletes[service] == 1 {
				first[service] = time.Now()
			} else if deletes[service] == ownedRows {
				mu.Lock()
				defer mu.Unlock()
				waiting[service] <- seen{first[service], time.Now()}
			}
		})
	}
	settled := time.Now().Add(7 * time.Second)
	for _, side := range []int{1, 0} {
		var children [perSide]*proc
		var done [perSide]chan seen
		for i := range perSide {
			service := unique("service")
			done[i] = make(chan seen, 1)
			mu.Lock()
			waiting[service] = done[i]
			mu.Unlock()
			children[i] = servers[side].child("owner", service, shortTTL)
			children[i].expect("wrote")
		}
		if side == 0 {
			time.Sleep(time.Until(settled))
		}
		var killedAt [perSide]time.Time
		for i, child := range children {
			time.Sleep(300*time.Millisecond + rand.N(time.Second))
			killedAt[i] = child.kill()
		}
		for i := range children {
			s := <-done[i]
			gone[side], spread[side] = append(gone[side], millis(s.last.Sub(killedAt[i]))), append(spread[side], millis(s.last.Sub(s.first)))
		}
	}
	heading("From kill -9 of an owner, TTL 3 s, until its 1,000 rows are gone on another node, ms")
	gone.row("median", 0.5)
	gone.row("  worst", 1)
	spread.row("  from the first row to the last: median", 0.5)
}

// writeThenRead times a write on one node and a fresh read of it on another, again and again for d.
func writeThenRead(writer, reader tunnelNode, d, pause time.Duration) (took []float64) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(pause) {
		t, began := tunnel("fresh", int(serial.Add(1))), time.Now()
		writer.put(t)
		found := reader.hasFresh(t)
		took = append(took, millis(time.Since(began)))
		freshReads++
		if !found {
			staleReads++
		}
	}
	return took
}

func fresh() {
	var busy, spaced pair
	var nodes [2][2]tunnelNode
	for side, s := range startBoth() {
		nodes[side] = [2]tunnelNode{s.tunnels("fresh"), s.tunnels("fresh")}
		defer nodes[side][0].close()
		defer nodes[side][1].close()
		writeThenRead(nodes[side][0], nodes[side][1], 200*time.Millisecond, 0)
	}
	for range 3 {
		for side, n := range nodes {
			spaced[side] = append(spaced[side], writeThenRead(n[0], n[1], 1200*time.Millisecond, 6*time.Millisecond)...)
			busy[side] = append(busy[side], writeThenRead(n[0], n[1], 600*time.Millisecond, 0)...)
		}
	}
	heading("Put, then a fresh read on another node (Sync + Get; linearizable Get), ms")
	spaced.row("2 nodes, 6 ms apart: p50", 0.5)
	spaced.row("  p99", 0.99)
	busy.row("2 nodes, back to back: p50", 0.5)
	busy.row("  p99", 0.99)
}

func rate(put func(*tunnelsv1.Rule), callers int, d time.Duration) float64 {
	var n atomic.Int64
	began := time.Now()
	parallel(callers, callers, func(int) {
		for ; time.Since(began) < d; n.Add(1) {
			put(rule(serial.Add(1)))
		}
	})
	return float64(n.Load()) / time.Since(began).Seconds()
}

func writes() {
	type writer struct {
		put   func(*tunnelsv1.Rule)
		rates map[int][]float64
	}
	var all []*writer
	var open []func()
	add := func(put func(*tunnelsv1.Rule)) *writer {
		all = append(all, &writer{put, map[int][]float64{}})
		rate(put, 4, 100*time.Millisecond)
		return all[len(all)-1]
	}
	tables := func(s server) *writer {
		n := s.policy(unique("tables"))
		open = append(open, n.close)
		return add(n.put)
	}
	fenced := func(s server) *writer {
		n := s.policy(unique("fenced"))
		open = append(open, n.close)
		put, _ := n.campaign(guideTTL)
		return add(put)
	}
	batch := func(s server) *writer {
		n := s.policy(unique("batch"))
		open = append(open, n.close)
		return add(func(r *tunnelsv1.Rule) { n.putBoth(r, rule(serial.Add(1))) })
	}
	plain := func(s server) *writer {
		nc := get(nats.Connect("nats://" + s.addr))
		open = append(open, nc.Close)
		kv := get(get(jetstream.New(nc)).CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: unique("plain")}))
		return add(func(r *tunnelsv1.Rule) { get(kv.PutString(ctx, "rule."+r.Host+r.Path, encode(r))) })
	}
	lazy, synced, etcd := startNATS(""), startNATS("sync_interval: always"), startEtcd()
	etcdPut, etcdFenced := tables(etcd), fenced(etcd)
	rows := []struct {
		name       string
		fold, etcd *writer
	}{
		{"db.Tables.Put", tables(lazy), etcdPut},
		{"plain nats.go kv.Put", plain(lazy), etcdPut},
		{"a leader's fenced Put (etcd: a Txn)", fenced(lazy), etcdFenced},
		{"db.Tables.Put, synced", tables(synced), etcdPut},
		{"plain nats.go kv.Put, synced", plain(synced), etcdPut},
		{"a leader's fenced Put, synced", fenced(synced), etcdFenced},
		{"a batch of two rows (etcd: a Txn)", batch(lazy), batch(etcd)},
	}
	for range 3 {
		for _, callers := range []int{1, 32} {
			for _, w := range all {
				w.rates[callers] = append(w.rates[callers], rate(w.put, callers, 400*time.Millisecond))
			}
		}
	}
	for _, callers := range []int{1, 32} {
		heading(fmt.Sprintf("Writes a second of %d caller(s) (higher is better)", callers))
		for _, r := range rows {
			(&pair{r.fold.rates[callers], r.etcd.rates[callers]}).row(r.name, 0.5)
		}
		of := func(i int) float64 { return quantile(rows[i].fold.rates[callers], 0.5) }
		fmt.Printf("db.Tables.Put / plain kv.Put: %.2f, synced %.2f; fenced / db.Tables.Put: %.2f\n", of(0)/of(1), of(3)/of(4), of(2)/of(0))
	}
	for _, close := range open {
		close()
	}
}

// idle measures a fleet in which each node has a connection, a watch, a session and one row.
func idle() {
	const window = guideTTL // whole periods of both sides' heartbeats
	var serverCPU, clientCPU, busy pair
	var crowds [2]*proc
	servers := startBoth()
	for side, s := range servers {
		crowds[side] = s.child("crowd", "crowd", guideTTL)
		crowds[side].expect("wrote")
	}
	time.Sleep(2 * time.Second)
	parallel(2, 2, func(side int) { // both are nearly idle, so they share the window
		s, crowd := servers[side], crowds[side]
		server, clients, began := s.cpu(), crowd.cpu(), time.Now()
		time.Sleep(window)
		share := 100 / float64(time.Since(began))
		serverCPU[side], clientCPU[side] = []float64{float64(s.cpu()-server) * share}, []float64{float64(crowd.cpu()-clients) * share}
	})
	for side, s := range servers { // each of these writes also goes to the 200 watches, on the same cores
		writer, reader := s.tunnels("crowd"), s.tunnels("crowd")
		busy[side] = writeThenRead(writer, reader, 2*time.Second, 0)
		writer.close()
		reader.close()
		crowds[side].kill()
	}
	heading("200 nodes, each with a connection, a watch and a session of TTL 10 s")
	serverCPU.row("idle server, % of a core", 0.5)
	clientCPU.row("all 200 idle clients, % of a core", 0.5)
	busy.row("Put and fresh read, back to back, ms: p50", 0.5)
}
