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

	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/internal/tools/bench/synthetic"
)

const (
	shortTTL  = 3 * time.Second
	guideTTL  = 10 * time.Second // the one that fold's guides use
	ownedRows = 1000
)

var serial atomic.Int64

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
	s, name, ttl := server{args[0], rig.Server{URL: args[1]}}, args[2], rig.Must(time.ParseDuration(args[3]))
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
		parallel(*crowdSize, 8, func(i int) {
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

// elections times from a leader's end to its successor's first fenced write. The time is spent waiting, so several
// elections run side by side. Random pauses spread the end over the period of the heartbeats and polls.
func elections() {
	lanes := 2**rounds + 1 // for each TTL
	var mu sync.Mutex
	var killed, resigned pair
	for side, s := range startBoth() {
		var ready, finished sync.WaitGroup
		ready.Add(2 * lanes)
		finished.Add(2 * lanes)
		parallel(2*lanes, 2*lanes, func(lane int) {
			name, ttl := unique("election"), []time.Duration{shortTTL, guideTTL}[lane%2]
			a, b := s.child("candidate", name, ttl), s.child("candidate", name, ttl)
			defer a.Kill()
			defer b.Kill()
			defer finished.Wait() // exits would disturb the other lanes
			defer finished.Done()
			takeOver := func(p client, into *pair, end func() time.Time) {
				time.Sleep(500*time.Millisecond + rand.N(1500*time.Millisecond))
				ended := end()
				took := rig.Millis(p.expect("wrote").Sub(ended))
				mu.Lock()
				defer mu.Unlock()
				into[side] = append(into[side], took)
			}
			campaign := func(p client) { p.Send("campaign"); p.expect("campaigns") }
			resign := func(p client) func() time.Time {
				return func() time.Time { p.Send("resign"); return p.expect("resigns") }
			}
			campaign(a)
			a.expect("wrote")
			time.Sleep(rand.N(time.Second))
			campaign(b)
			ready.Done()
			ready.Wait()
			if ttl == shortTTL {
				takeOver(b, &killed, a.Kill)
				return
			}
			takeOver(b, &resigned, resign(a))
			campaign(a)
			takeOver(a, &resigned, resign(b))
		})
	}
	resigned.note("From a resignation to the next leader's first write, TTL 10 s, ms")
	killed.note("From `kill -9` to the next leader's first write, TTL 3 s, ms")
}

// owners times from the kill of an owner until another node's watch has seen all its rows go.
func owners() {
	perSide := 2**rounds - 1
	var gone pair
	var mu sync.Mutex
	waiting := map[string]chan time.Time{}
	servers := startBoth()
	for _, s := range servers {
		// With fold these two are the cleaners, which end no session in their first 6.5 s.
		a, b := s.tunnels("owned"), s.tunnels("owned")
		defer a.close()
		defer b.close()
		a.session(guideTTL)
		b.session(guideTTL)
		deletes := map[string]int{}
		a.watch(func(service string, deleted bool) {
			if !deleted {
				return
			}
			if deletes[service]++; deletes[service] == ownedRows {
				mu.Lock()
				defer mu.Unlock()
				waiting[service] <- time.Now()
			}
		})
	}
	settled := time.Now().Add(7 * time.Second)
	for _, side := range []int{1, 0} {
		children := make([]client, perSide)
		done := make([]chan time.Time, perSide)
		for i := range perSide {
			service := unique("service")
			done[i] = make(chan time.Time, 1)
			mu.Lock()
			waiting[service] = done[i]
			mu.Unlock()
			children[i] = servers[side].child("owner", service, shortTTL)
			children[i].expect("wrote")
		}
		if side == 0 {
			time.Sleep(time.Until(settled))
		}
		killedAt := make([]time.Time, perSide)
		for i, child := range children {
			time.Sleep(300*time.Millisecond + rand.N(time.Second))
			killedAt[i] = child.Kill()
		}
		for i := range children {
			gone[side] = append(gone[side], rig.Millis((<-done[i]).Sub(killedAt[i])))
		}
	}
	gone.note("From `kill -9` of an owner until its 1,000 rows are gone, TTL 3 s, ms")
}

// writeThenRead times a write on one node and a fresh read of it on another, again and again for d.
func writeThenRead(writer, reader tunnelNode, d, pause time.Duration) (took []float64) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(pause) {
		t, began := tunnel("fresh", int(serial.Add(1))), time.Now()
		writer.put(t)
		found := reader.hasFresh(t)
		took = append(took, rig.Millis(time.Since(began)))
		if !found {
			rig.Fatalf("a fresh read missed the row of %s", t.Node)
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
	for range *rounds {
		for side, n := range nodes {
			spaced[side] = append(spaced[side], writeThenRead(n[0], n[1], 1200*time.Millisecond, 6*time.Millisecond)...)
			busy[side] = append(busy[side], writeThenRead(n[0], n[1], 600*time.Millisecond, 0)...)
		}
	}
	busy.note("A put and a fresh read on another node, back to back, ms")
	spaced.note("The same, 6 ms apart, ms")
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

// medianTime returns the median milliseconds of one caller's writes.
func medianTime(put func(*tunnelsv1.Rule), d time.Duration) float64 {
	var took []float64
	rate(func(r *tunnelsv1.Rule) {
		began := time.Now()
		put(r)
		took = append(took, rig.Millis(time.Since(began)))
	}, 1, d)
	return rig.Median(took)
}

type write = func(*tunnelsv1.Rule)

func batches(n policyNode) write {
	return func(r *tunnelsv1.Rule) { n.putBoth(r, rule(serial.Add(1))) }
}

// compareWrites measures one kind of write. Each round has a new bucket, and a client of the server that natsFor names.
func compareWrites(line string, natsFor func(bucket string) server, etcd server, of func(policyNode) write) {
	var times, rates pair
	for range *rounds {
		name := unique("writes")
		for side, s := range []server{natsFor(name), etcd} {
			node := s.policy(name)
			put := of(node)
			rate(put, 4, 100*time.Millisecond) // warms up
			times[side] = append(times[side], medianTime(put, time.Second))
			rates[side] = append(rates[side], rate(put, 32, time.Second))
			node.close()
		}
	}
	times.note(line + ": time of one, ms")
	rates.note(line + ": number a second, 32 callers")
}

func writes() {
	plain := func(n policyNode) write { return n.put }
	fenced := func(n policyNode) write {
		put, _ := n.campaign(guideTTL)
		return put
	}
	always := func(s server) func(string) server { return func(string) server { return s } }
	lazy, synced, etcd := always(startNATS()), always(startNATS("sync_interval: always")), startEtcd()
	compareWrites("Puts", lazy, etcd, plain)
	compareWrites("Puts, synced", synced, etcd, plain)
	compareWrites("A leader's fenced puts", lazy, etcd, fenced)
	compareWrites("Batches of two rows", lazy, etcd, batches)
}

// replicated measures batches on clusters of three. Each client is connected to the server that leads.
func replicated() {
	cluster, etcd := rig.StartNATSCluster(3), etcdLeader(startEtcdCluster(3))
	primary := func(bucket string) server { return server{"fold", synthetic.CreateBucket(cluster, bucket)} }
	compareWrites("Batches of two rows, three replicas", primary, etcd, batches)
}

// idle measures a fleet in which each node has a connection, a watch, a session and one row.
func idle() {
	const window = guideTTL // whole periods of both sides' heartbeats
	var serverCPU, clientCPU, busy pair
	var crowds [2]client // they run until the part ends
	servers := startBoth()
	for side, s := range servers {
		crowds[side] = s.child("crowd", "crowd", guideTTL)
		crowds[side].expect("wrote")
	}
	time.Sleep(2 * time.Second)
	parallel(2, 2, func(side int) { // both are nearly idle, so they share the window
		s, crowd := servers[side], crowds[side]
		server, clients, began := s.CPU(), crowd.CPU(), time.Now()
		time.Sleep(window)
		share := 100 / float64(time.Since(began))
		serverCPU[side] = []float64{float64(s.CPU()-server) * share}
		clientCPU[side] = []float64{float64(crowd.CPU()-clients) * share}
	})
	for side, s := range servers { // each of these writes also goes to the 200 watches, on the same cores
		writer, reader := s.tunnels("crowd"), s.tunnels("crowd")
		busy[side] = writeThenRead(writer, reader, 2*time.Second, 0)
		writer.close()
		reader.close()
	}
	serverCPU.note(fmt.Sprintf("The server beside %d idle nodes with a session each, %% of a core", *crowdSize))
	clientCPU.note("Those nodes together, % of a core")
	busy.note("A put and a fresh read beside those nodes, ms")
}
