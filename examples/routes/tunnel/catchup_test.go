package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	ingressv1 "github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1"
	"github.com/typedfold/fold/examples/routes/tunnel/gen/ingress/v1/ingressv1fold"
)

func TestARestartedRouterRefusesARevokedToken(t *testing.T) {
	t.Parallel()
	var cases sync.WaitGroup // they mostly wait
	for name, c := range map[string]restart{
		"behind a backlog":             {backlog: 300},
		"behind a backlog on a mirror": {backlog: 300, mirror: true},
		"without a delete marker":      {compact: true},
	} {
		cases.Go(func() { t.Run(name, c.test) })
	}
	cases.Wait()
}

// A restart is what happens to the bucket while the router is down.
type restart struct {
	backlog int // routes of 1 kB that are written before the revocation
	mirror  bool
	compact bool // the route is deleted, and its marker is then removed
}

func (c restart) test(t *testing.T) {
	natsURL, stopNATS, err := startNATS(t.TempDir())
	must(t, err)
	t.Cleanup(stopNATS)
	b := newBucket(t, natsURL, c.mirror)
	b.put(t, "blog.example", hashOf("blog"))
	b.put(t, shop, hashOf("old"))
	b.awaitMirror(t)

	dir := t.TempDir()
	out, stop := start(t, "router", "--server", natsURL, "--data", dir, "--listen", "127.0.0.1:0")
	(&site{url: out.routerURL(t)}).expect(t, shop, noAgent)
	stop()

	for i := range c.backlog {
		b.put(t, fmt.Sprintf("host%d.example", i), strings.Repeat("0", 1000))
	}
	refusal := "403"
	if c.compact {
		refusal = "404"
		must(t, b.Delete(bounded(t), ingressv1fold.RouteKey{Host: shop}.String()))
		must(t, b.PurgeDeletes(bounded(t), jetstream.DeleteMarkersOlderThan(-1)))
	} else {
		b.put(t, shop, hashOf("new"))
	}
	b.awaitMirror(t)

	out, _ = start(t, "router", "--server", slowLink(t, natsURL), "--data", dir, "--listen", "127.0.0.1:0")
	s := &site{url: out.routerURL(t)}
	s.expectRefusal(t, shop, "old", refusal)
	session, err := agent{router: s.url, host: "blog.example", token: "blog"}.dial(t.Context())
	must(t, err)
	must(t, session.Close())
}

// A bucket takes the writes that reach the router's bucket, which is the same one or its mirror.
type bucket struct {
	jetstream.KeyValue
	js   jetstream.JetStream
	last uint64
}

func newBucket(t *testing.T, natsURL string, mirror bool) *bucket {
	nc, err := fold.Connect(bounded(t), natsURL)
	must(t, err)
	t.Cleanup(nc.Close)
	b := new(bucket)
	b.js, err = jetstream.New(nc)
	must(t, err)
	config := jetstream.KeyValueConfig{Bucket: "ingress"}
	if mirror {
		config.Bucket = "hub"
	}
	b.KeyValue, err = b.js.CreateKeyValue(bounded(t), config)
	must(t, err)
	if mirror {
		config = jetstream.KeyValueConfig{Bucket: "ingress", Mirror: &jetstream.StreamSource{Name: "hub"}}
		_, err = b.js.CreateKeyValue(bounded(t), config)
		must(t, err)
	}
	return b
}

func (b *bucket) put(t *testing.T, host, hash string) {
	value, err := proto.Marshal(&ingressv1.Route{Host: host, TokenSha256: hash})
	must(t, err)
	b.last, err = b.Put(bounded(t), ingressv1fold.RouteKey{Host: host}.String(), value)
	must(t, err)
}

func (b *bucket) awaitMirror(t *testing.T) {
	eventually(t, "the last write", func() bool {
		stream, err := b.js.Stream(bounded(t), "KV_ingress")
		return err == nil && stream.CachedInfo().State.LastSeq >= b.last
	})
}

// slowLink returns a URL at which NATS sends 20 kB a second, for longer than Open waits.
func slowLink(t *testing.T, natsURL string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	// Real time: after this the link only gets faster, so a slow machine gets the same answers.
	slow, cancel := context.WithTimeout(t.Context(), 8*time.Second)
	t.Cleanup(cancel)
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", strings.TrimPrefix(natsURL, "nats://"))
			if err != nil {
				_ = client.Close()
				continue
			}
			go func() { _, _ = io.Copy(server, client); _ = server.Close() }()
			go func() { trickle(slow, client, server, 20_000); _ = client.Close() }()
		}
	}()
	return "nats://" + listener.Addr().String()
}
