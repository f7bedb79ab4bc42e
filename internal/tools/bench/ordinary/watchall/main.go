// Command watchall keeps the routes in a map, which it fills from WatchAll. Its first argument is the server's URL.
package main

import (
	"context"
	"log"
	"os"
	"sync"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/internal/tools/bench/ordinary/script"
)

const prefix = "route." + script.Tenant + "."

func main() {
	if err := run(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, url string) error {
	nc, err := nats.Connect(url, nats.MaxReconnects(-1))
	if err != nil {
		return err
	}
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	bucket, err := js.KeyValue(ctx, "edge")
	if err != nil {
		return err
	}
	watcher, err := bucket.WatchAll(ctx)
	if err != nil {
		return err
	}
	r := &routes{bucket: bucket, rows: map[string]*routesv1.Route{}}
	r.changed.L = &r.mu
	loaded := make(chan struct{})
	go r.follow(watcher, loaded)
	<-loaded
	return script.Obey(nc, r)
}

type routes struct {
	bucket jetstream.KeyValue

	mu      sync.Mutex
	changed sync.Cond
	rows    map[string]*routesv1.Route
	applied uint64
}

func (r *routes) follow(watcher jetstream.KeyWatcher, loaded chan<- struct{}) {
	for entry := range watcher.Updates() {
		if entry == nil {
			close(loaded)
			continue
		}
		route := new(routesv1.Route)
		if err := proto.Unmarshal(entry.Value(), route); err != nil {
			log.Fatal(err)
		}
		r.mu.Lock()
		r.rows[entry.Key()], r.applied = route, entry.Revision()
		r.mu.Unlock()
		r.changed.Broadcast()
	}
}

func (r *routes) Origin(domain string) (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.rows[prefix+domain].GetOrigin(), nil
}

func (r *routes) Put(route *routesv1.Route) error {
	value, err := proto.Marshal(route)
	if err != nil {
		return err
	}
	revision, err := r.bucket.Put(context.Background(), prefix+route.Domain, value)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.applied < revision {
		r.changed.Wait()
	}
	return nil
}
