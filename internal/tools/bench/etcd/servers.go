//go:build ignore

package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/tools/bench/rig"
)

// server is a running nats-server (kind "fold") or etcd.
type server struct {
	kind string
	rig.Server
}

func startBoth() [2]server { return [2]server{startNATS(), startEtcd()} }

func startNATS(settings ...string) server {
	return server{"fold", rig.StartNATS(rig.TempDir(), settings...)}
}

func startEtcd() server { return startEtcdCluster(1)[0] }

func startEtcdCluster(n int) (servers []server) {
	addresses := rig.FreeAddresses(2 * n)
	var members []string
	for i := range n {
		members = append(members, fmt.Sprintf("%d=http://%s", i, addresses[n+i]))
	}
	for i := range n {
		url, peer := "http://"+addresses[i], "http://"+addresses[n+i]
		p := rig.Start(*etcdProgram, "--name", strconv.Itoa(i), "--data-dir", rig.TempDir(),
			"--listen-client-urls", url, "--advertise-client-urls", url, "--listen-peer-urls", peer,
			"--initial-advertise-peer-urls", peer, "--initial-cluster", strings.Join(members, ","))
		servers = append(servers, server{"etcd", rig.Server{Process: p, URL: url}})
	}
	for _, s := range servers {
		s.AwaitLog("serving client traffic") // it has got its ports, and knows a leader
	}
	return servers
}

func etcdLeader(servers []server) server {
	for _, s := range servers {
		node := openEtcd(s, "")
		status := rig.Must(node.c.Status(ctx, s.URL))
		node.close()
		if status.Leader == status.Header.MemberId {
			return s
		}
	}
	rig.Fatalf("etcd has no leader")
	return server{}
}

// client is this program in a role.
type client struct{ *rig.Process }

func (s server) child(role, name string, ttl time.Duration) client {
	nodes := strconv.Itoa(*crowdSize)
	return client{rig.Start(rig.Self(), "-nodes", nodes, "-role", role, s.kind, s.URL, name, ttl.String())}
}

// expect waits for the client to say word, and returns the time at which it did.
func (c client) expect(word string) time.Time {
	said, at, _ := strings.Cut(c.Line(), " ")
	if said != word {
		rig.Fatalf("a client said %q and not %q", said, word)
	}
	return time.Unix(0, rig.Must(strconv.ParseInt(at, 10, 64)))
}

func say(word string) { fmt.Println(word, time.Now().UnixNano()) }
