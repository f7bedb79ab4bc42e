package fold_test

import (
	"context"
	"fmt"
	"testing"

	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	ix "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1/indexedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	runtime "github.com/typedfold/fold/runtime"
)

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
