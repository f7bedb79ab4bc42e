package fold_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	ix "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1/indexedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// TestIndexesEndToEnd reads by index what a writer sent through a real server, before and after a restart.
func TestIndexesEndToEnd(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		srv, dir := natstest.New(t), t.TempDir()
		bucket := rig.OpenBucket(t, rig.Connect(t, srv.URL(), natskv.ConnectOptions{}), natskv.BucketConfig{})
		w := ix.NewHostWriter(bucket)
		ctx := testkit.Context(t)
		host := func(i, node int) *indexedv1.Host {
			return &indexedv1.Host{Region: "eu", Name: fmt.Sprint(i), NodeId: fmt.Sprint(node), Cert: []byte(fmt.Sprint("cert", i))}
		}
		for i := range 60 {
			if _, err := w.Put(ctx, host(i, i%3)); err != nil {
				t.Fatal(err)
			}
		}
		tb := rig.MustStartIndexed(t, bucket, rig.OpenStore(t, b, dir), runtime.Options{})
		if err := tb.Fold.WaitHydrated(ctx); err != nil {
			t.Fatal(err)
		}
		if n, err := tb.Hosts.CountByNode(ctx, "1"); err != nil || n != 20 {
			t.Errorf("%d rows of node 1, %v", n, err)
		}
		if err := w.Delete(ctx, ix.HostKey{Region: "eu", Name: "1"}); err != nil {
			t.Fatal(err)
		}
		rev, err := w.Put(ctx, host(4, 2))
		if err != nil {
			t.Fatal(err)
		}
		if err := tb.Fold.WaitApplied(ctx, rev); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if n, err := tb.Hosts.CountByNode(ctx, "1"); err != nil || n != 18 {
				t.Errorf("%d rows of node 1, %v", n, err)
			}
			if row, ok, err := tb.Hosts.GetByCert(ctx, []byte("cert4")); err != nil || !ok || row.Value.NodeId != "2" {
				t.Errorf("%v %v %v", row, ok, err)
			}
			if _, ok, err := tb.Hosts.GetByCert(ctx, []byte("cert1")); err != nil || ok {
				t.Errorf("the row that was deleted: %v %v", ok, err)
			}
			tb.MustCheck(t)
			if err := tb.Fold.Close(); err != nil {
				t.Fatal(err)
			}
			tb = rig.MustStartIndexed(t, bucket, rig.OpenStore(t, b, dir), runtime.Options{})
		}
	})
}

// TestLongIndexedValues: an indexed value may be as long as a message allows. Its row is found by it and distinguished from
// others with the same prefix. It does not stop the fold or leave an entry behind.
func TestLongIndexedValues(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		long := strings.Repeat("é\x00", 1<<15)
		others := []string{"", long[:len(long)-1], long[:4095], long[:399], "a"}
		setTagged := func(id uint32, kind string, tags ...string) {
			rig.Set(t, log, ix.TaggedKey{ID: id}.String(), &indexedv1.Tagged{Id: id, Kind: kind, Tags: tags})
		}
		setTagged(1, long, append(others, long)...)
		setTagged(2, "a", others...)
		setTagged(3, long[:len(long)-1], long)
		tb := rig.MustStartIndexed(t, log, rig.OpenStore(t, b, dir), runtime.Options{})
		tb.CaughtUp(t, log)
		tb.MustCheck(t)
		setTagged(3, long, long)
		setTagged(1, "a", others...)
		tb.CaughtUp(t, log)
		tb.MustCheck(t)
		if n, err := tb.Tagged.CountByTag(testkit.Context(t), long, long); n != 1 || err != nil {
			t.Errorf("%d rows with the long tag: %v", n, err)
		}
		if err := tb.Fold.Close(); err != nil {
			t.Fatal(err)
		}
	})
}
