package runtime_test

import (
	"context"
	"fmt"
	"testing"

	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	ix "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1/indexedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

const benchRows = 100_000

// benchKeys returns keys in an order that no cache guesses.
func benchKeys() []ft.RouteKey {
	keys := make([]ft.RouteKey, benchRows)
	for i := range keys {
		n := i * 7919 % benchRows
		keys[i] = rig.RouteKey(fmt.Sprintf("t%05d", n/1000), fmt.Sprintf("d%08d", n))
	}
	return keys
}

func benchFold(b *testing.B, backend rig.Backend, o rig.StartOptions) *rig.Tables {
	log := rig.NewLog()
	for _, k := range benchKeys() {
		rig.SetRoute(b, log, rig.Route(k.Tenant, k.Domain, "node-17"))
	}
	tb := rig.Start(b, log, rig.OpenStore(b, backend, b.TempDir()), o)
	tb.Hydrated(b)
	return tb
}

func BenchmarkPeek(b *testing.B) {
	tb := benchFold(b, rig.Backends[0], rig.StartOptions{Routes: []runtime.TableOption{runtime.Resident()}})
	keys := benchKeys()
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		if _, ok := tb.Routes.Peek(keys[i]); !ok {
			b.Fatal("no row")
		}
		if i++; i == len(keys) {
			i = 0
		}
	}
}

// BenchmarkMapLookup is the baseline for BenchmarkPeek.
func BenchmarkMapLookup(b *testing.B) {
	keys := benchKeys()
	rows := make(map[ft.RouteKey]*foldtestv1.Route, len(keys))
	for _, k := range keys {
		rows[k] = rig.Route(k.Tenant, k.Domain, "node-17")
	}
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		if _, ok := rows[keys[i]]; !ok {
			b.Fatal("no row")
		}
		if i++; i == len(keys) {
			i = 0
		}
	}
}

func BenchmarkGet(b *testing.B) {
	for _, backend := range rig.Backends {
		b.Run(backend.Name, func(b *testing.B) {
			tb := benchFold(b, backend, rig.StartOptions{})
			keys, ctx, i := benchKeys(), context.Background(), 0
			b.ReportAllocs()
			for b.Loop() {
				if _, ok, err := tb.Routes.Get(ctx, keys[i]); !ok || err != nil {
					b.Fatal(ok, err)
				}
				if i++; i == len(keys) {
					i = 0
				}
			}
		})
	}
}

func BenchmarkGetInto(b *testing.B) {
	for _, backend := range rig.Backends {
		b.Run(backend.Name, func(b *testing.B) {
			tb := benchFold(b, backend, rig.StartOptions{})
			keys, ctx, i := benchKeys(), context.Background(), 0
			dst := &foldtestv1.Route{}
			b.ReportAllocs()
			for b.Loop() {
				if ok, err := tb.Routes.GetInto(ctx, keys[i], dst); !ok || err != nil {
					b.Fatal(ok, err)
				}
				if i++; i == len(keys) {
					i = 0
				}
			}
		})
	}
}

func BenchmarkList(b *testing.B) {
	for _, backend := range rig.Backends {
		b.Run(backend.Name, func(b *testing.B) {
			tb := benchFold(b, backend, rig.StartOptions{})
			b.ReportAllocs()
			rows := 0
			for b.Loop() {
				for _, err := range tb.Routes.List(context.Background(), ft.RouteByTenant("t00042")) {
					if err != nil {
						b.Fatal(err)
					}
					rows++
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(rows), "ns/row")
		})
	}
}

const (
	benchHosts = 20_000
	benchNodes = 200
)

// benchIndexed returns a fold in Pebble with the given number of hosts.
func benchIndexed(b *testing.B) *rig.Indexed {
	log := rig.NewLog()
	for i := range benchHosts {
		n := i * 7919 % benchHosts
		rig.SetHost(b, log, &indexedv1.Host{Region: fmt.Sprintf("r%03d", n/1000), Name: fmt.Sprintf("h%06d", n), NodeId: fmt.Sprintf("node-%03d", n%benchNodes)})
	}
	tb := rig.MustStartIndexed(b, log, rig.OpenStore(b, rig.Backends[1], b.TempDir()), runtime.Options{})
	tb.CaughtUp(b, log)
	return tb
}

// BenchmarkIndexRead reads the 100 rows of one of 200 nodes by the index.
func BenchmarkIndexRead(b *testing.B) {
	tb := benchIndexed(b)
	ctx := context.Background()
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		n := 0
		for _, err := range tb.Hosts.ListByNode(ctx, fmt.Sprintf("node-%03d", i%benchNodes)) {
			if err != nil {
				b.Fatal(err)
			}
			n++
		}
		i++
		if n != benchHosts/benchNodes {
			b.Fatalf("%d rows", n)
		}
	}
}

// BenchmarkIndexScan is the baseline for BenchmarkIndexRead: it finds the same rows by a full scan.
func BenchmarkIndexScan(b *testing.B) {
	tb := benchIndexed(b)
	ctx := context.Background()
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		n, node := 0, fmt.Sprintf("node-%03d", i%benchNodes)
		for row, err := range tb.Hosts.List(ctx, ix.HostAll()) {
			if err != nil {
				b.Fatal(err)
			}
			if row.Value.NodeId == node {
				n++
			}
		}
		i++
		if n != benchHosts/benchNodes {
			b.Fatalf("%d rows", n)
		}
	}
}
