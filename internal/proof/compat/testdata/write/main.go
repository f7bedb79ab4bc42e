// Command write writes the fixtures to the zip file named by its argument. regenerate.sh runs it in the first release.
//
//	nats/               a server's files: the fenced bucket "edge" and three streams
//	BACKEND/store       a fold of the bucket
//	BACKEND/artifact/   its export
//	published/          both exports in an object store, each under the key BACKEND
package main

import (
	"archive/zip"
	"context"
	"log"
	"net"
	"os"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/natstest"
	"github.com/typedfold/fold/internal/proof/compat/testdata/old"
	"github.com/typedfold/fold/internal/proof/compat/testdata/old/oldfold"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/objects/dir"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
	"github.com/typedfold/fold/server"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	out := must(os.Create(os.Args[1]))
	scratch := must(os.MkdirTemp("", "compat"))
	defer os.RemoveAll(scratch)
	check(os.Chdir(scratch)) // relative paths keep the folder's name out of the files

	ns := must(natstest.Start(natstest.Options{StoreDir: "nats"}))
	nc := must(ns.Connect())
	writeFolds(ctx, must(jetstream.New(nc)))
	writeStreams(ctx, ns.URL())
	nc.Close()
	check(ns.Shutdown())

	z := zip.NewWriter(out)
	check(z.AddFS(os.DirFS(".")))
	check(z.Close())
	check(out.Close())
}

func writeFolds(ctx context.Context, js jetstream.JetStream) {
	bucket := must(natskv.Open(ctx, js, "edge", natskv.BucketConfig{}))
	must(fold.Fence(ctx, bucket, "gen-1")) // revisions 1 to 64
	token := fold.WithFencingToken("gen-1")
	routes := oldfold.NewRouteWriter(bucket, token)
	must(routes.Put(ctx, &old.Route{Tenant: "acme", Domain: "a.com", Node: "n1", Cert: []byte{0xCA}}))
	deleted := must(routes.Put(ctx, &old.Route{Tenant: "acme", Domain: "deleted", Node: "n1"}))
	missed := must(routes.Put(ctx, &old.Route{Tenant: "acme", Domain: "missed", Node: "n1"}))
	must(routes.Put(ctx, &old.Route{Tenant: "acme", Domain: "stale", Node: "n2"}))
	id := [16]byte{15: 1}
	sample := oldfold.SampleKey{
		SourceName: "eu-1", Blob: "\x00\xff", On: true, I: -5, U: 42, Di: -7, Du: 8, Hi: -1, Hl: 3, Hu: 42, Hul: 255,
		Mode: old.Mode_MODE_ON, ID: id, At: fold.Time{Seconds: 1796040000, Nanos: 5e8}, Took: fold.Span{Seconds: 1, Nanos: 5e8},
	}
	keyFields, rejection := oldfold.ParseSample(fold.RawEntry{Op: fold.OpPut, Key: sample.String()})
	if rejection != nil {
		log.Panic(rejection)
	}
	keyFields.New.Tags = []string{"x", "y"}
	must(oldfold.NewSampleWriter(bucket, token).Put(ctx, keyFields.New))
	must(oldfold.NewPageWriter(bucket, token).PutAt(ctx, oldfold.PageKey{Site: id, Path: "etc/app.conf"},
		&old.Page{Site: "00000000-0000-0000-0000-000000000001", Body: []byte("hello")}))
	must(bucket.Put(ctx, "other.key", []byte("no table"), kv.PutOptions{}))
	last := must(oldfold.NewSettingsWriter(bucket, token).Put(ctx, &old.Settings{MaxConns: 9}))
	backends := []string{"pebble", "log"}
	for _, backend := range backends {
		check(follow(ctx, bucket, backend, last).Close())
	}

	// While the folds are down, a delete marker is purged. They keep that row, and record a pending audit.
	check(routes.Delete(ctx, deleted.Key()))
	check(routes.Delete(ctx, missed.Key()))
	check(must(js.Stream(ctx, "KV_edge")).Purge(ctx, jetstream.WithPurgeSubject("$KV.edge.route.acme.missed")))
	must(bucket.Put(ctx, "route.acme.stale", []byte{0xFF}, kv.PutOptions{}))
	must(bucket.Put(ctx, "route.acme.bad", []byte{0xFF}, kv.PutOptions{}))
	head := must(routes.Put(ctx, &old.Route{Tenant: "beta", Domain: "é", Node: "n2"}))

	check(os.Mkdir("published", 0o755))
	published := must(dir.Open("published", dir.Options{}))
	for _, backend := range backends {
		f := follow(ctx, bucket, backend, head)
		m := must(f.Export(ctx, backend+"/artifact"))
		must(must(transport.New(transport.Options{Store: published, Key: backend})).Publish(ctx, backend+"/artifact", m, bucket.Info))
		check(f.Close())
	}
	check(published.Close())
}

// follow starts a fold without audits, and waits until it has applied rev.
func follow(ctx context.Context, bucket fold.Bucket, backend string, rev fold.Revision) *fold.Fold {
	check(os.MkdirAll(backend, 0o755))
	var s fold.Store
	if backend == "pebble" {
		s = must(pebblestore.Open("pebble/store", pebblestore.Options{BallastBytes: -1}))
	} else {
		s = must(logstore.Open("log/store", logstore.Options{}))
	}
	b := fold.NewBuilder(bucket, s, fold.Options{Repair: fold.RepairOptions{AuditEvery: -1}})
	must(oldfold.RegisterRoute(b))
	must(oldfold.RegisterSample(b))
	must(oldfold.RegisterPage(b))
	must(oldfold.RegisterSettings(b))
	f := must(b.Start(ctx))
	check(f.WaitHydrated(ctx))
	check(f.WaitApplied(ctx, rev))
	return f
}

func writeStreams(ctx context.Context, url string) {
	s := must(server.Open(ctx, server.Config{URL: url}, server.Options{Now: func() time.Time { return time.UnixMilli(1700000000000) }}))
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	go s.Serve(l)
	c := must(client.New("http://" + l.Addr().String()))

	// Each Append is one frame.
	const events, orders, empty = "nova://shop/events", "nova://shop/orders", "nova://shop/empty"
	check(c.CreateStream(ctx, empty, client.StreamConfig{}))
	check(c.CreateStream(ctx, events, client.StreamConfig{Retention: client.Retention{MaxRecords: 1000, MaxBytes: 1 << 30}}))
	must(c.Append(ctx, events, client.Bodies([]byte("a"), nil, []byte{0, 0xFF})...))
	must(c.Append(ctx, events, client.Record{Body: []byte("b"), Headers: []client.Header{
		{Name: "kind", Value: []byte("paid")}, {Name: "trace", Value: []byte{0, 1}},
	}}))

	// The trim goes past the position of the fence.
	check(c.CreateStream(ctx, orders, client.StreamConfig{}))
	must(c.Append(ctx, orders, client.Bodies([]byte("o0"), []byte("o1"))...))
	must(c.Fence(ctx, orders, "owner-1"))
	owner := c.Presenting("owner-1")
	must(owner.Append(ctx, orders, client.Bodies([]byte("o2"))...))
	must(owner.Append(ctx, orders, client.Bodies([]byte("o3"), []byte("o4"))...))
	must(owner.Append(ctx, orders, client.Bodies([]byte("o5"))...))
	must(owner.Trim(ctx, orders, 3))
	check(s.Shutdown(ctx))
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
