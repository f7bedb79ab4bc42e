package compat

import (
	"fmt"
	"iter"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/proof/compat/testdata/old/oldfold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// fixture is an unpacked copy of testdata/data.zip, with a NATS server running on its files.
type fixture struct {
	dir, url string
	bucket   *natskv.Bucket
}

func unpack(t *testing.T) fixture {
	t.Helper()
	dir := extract(t, "testdata/data.zip")
	ns := natstest.New(t, natstest.Options{StoreDir: filepath.Join(dir, "nats")})
	nc := testkit.Value(ns.Connect())
	t.Cleanup(nc.Close)
	return fixture{dir, ns.URL(), testkit.Value(natskv.Open(testkit.Context(t), testkit.Value(jetstream.New(nc)), "edge", natskv.BucketConfig{}))}
}

func openStore(t *testing.T, backend, path string) runtime.Store {
	t.Helper()
	if backend == "pebble" {
		return testkit.Value(pebblestore.Open(path, pebblestore.Options{}))
	}
	return testkit.Value(logstore.Open(path, logstore.Options{}))
}

func emptyStore(t *testing.T) runtime.Store {
	t.Helper()
	return openStore(t, "log", filepath.Join(t.TempDir(), "store"))
}

// node is a running fold with the four tables.
type node struct {
	*runtime.Fold
	routes   oldfold.RouteTable
	samples  oldfold.SampleTable
	pages    oldfold.PageTable
	settings oldfold.SettingsTable
}

func start(t *testing.T, bucket runtime.Bucket, s runtime.Store, o runtime.Options, routeOptions ...oldfold.RouteOption) node {
	t.Helper()
	b := runtime.NewBuilder(bucket, s, o)
	n := node{
		routes:   testkit.Value(oldfold.RegisterRoute(b, routeOptions...)),
		samples:  testkit.Value(oldfold.RegisterSample(b, runtime.Resident())),
		pages:    testkit.Value(oldfold.RegisterPage(b)),
		settings: testkit.Value(oldfold.RegisterSettings(b)),

		Fold: testkit.Value(b.Start(testkit.Context(t)))}
	t.Cleanup(func() { testkit.Must(t, n.Close()) })
	testkit.Must(t, n.WaitHydrated(testkit.Context(t)))
	return n
}

// found is testkit.Value for a lookup.
func found[T any](v T, ok bool, err error) T {
	if err == nil && !ok {
		err = fmt.Errorf("%T not found", v)
	}
	return testkit.Value(v, err)
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func equalProto(t *testing.T, got, want proto.Message) {
	t.Helper()
	if !proto.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

// join formats the values of seq, up to and including its first error.
func join[T any](seq iter.Seq2[T, error], format func(T) string) string {
	var all []string
	for v, err := range seq {
		if err != nil {
			all = append(all, "error: "+err.Error())
			break
		}
		all = append(all, format(v))
	}
	return strings.Join(all, ", ")
}

func route(r oldfold.RouteRow) string {
	return fmt.Sprintf("%s/%s=%s@%d", r.Key.Tenant, r.Value.GetDomain(), r.Value.GetNode(), r.Rev.Seq())
}
