//lint:file-ignore SA1019 These tests keep the names of the first release.

package compat

import (
	"archive/zip"
	"context"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/proof/compat/testdata/old/oldfold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	fold "github.com/typedfold/fold/runtime"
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
	dir := t.TempDir()
	z := must(zip.OpenReader("testdata/data.zip"))(t)
	defer z.Close()
	check(t, os.CopyFS(dir, z))
	ns := natstest.New(t, natstest.Options{StoreDir: filepath.Join(dir, "nats")})
	nc := must(ns.Connect())(t)
	t.Cleanup(nc.Close)
	return fixture{dir, ns.URL(), must(natskv.Open(bounded(t), must(jetstream.New(nc))(t), "edge", natskv.BucketConfig{}))(t)}
}

func openStore(t *testing.T, backend, path string) fold.Store {
	t.Helper()
	if backend == "pebble" {
		return must(pebblestore.Open(path, pebblestore.Options{}))(t)
	}
	return must(logstore.Open(path, logstore.Options{}))(t)
}

func emptyStore(t *testing.T) fold.Store {
	t.Helper()
	return openStore(t, "log", filepath.Join(t.TempDir(), "store"))
}

// node is a running fold with the four tables.
type node struct {
	*fold.Fold
	routes   oldfold.RouteTable
	samples  oldfold.SampleTable
	pages    oldfold.PageTable
	settings oldfold.SettingsTable
}

func start(t *testing.T, bucket fold.Bucket, s fold.Store, o fold.Options, routeOptions ...oldfold.RouteOption) node {
	t.Helper()
	b := fold.NewBuilder(bucket, s, o)
	n := node{
		routes:   must(oldfold.RegisterRoute(b, routeOptions...))(t),
		samples:  must(oldfold.RegisterSample(b, fold.Resident()))(t),
		pages:    must(oldfold.RegisterPage(b))(t),
		settings: must(oldfold.RegisterSettings(b))(t),
	}
	n.Fold = must(b.Start(bounded(t)))(t)
	t.Cleanup(func() { check(t, n.Close()) })
	check(t, n.WaitHydrated(bounded(t)))
	return n
}

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// must(f())(t) returns the value of f, or fails the test with its error.
func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		check(t, err)
		return v
	}
}

// found is like must, for a lookup.
func found[T any](v T, ok bool, err error) func(*testing.T) T {
	if err == nil && !ok {
		err = fmt.Errorf("%T not found", v)
	}
	return must(v, err)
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
