package fold_test

import (
	"fmt"
	"runtime"
	"testing"

	"google.golang.org/protobuf/proto"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	fold "github.com/typedfold/fold/runtime"
)

// loadCost loads a table with indexes into a store that keeps nothing. It returns the bytes for each row that the load
// allocates, and those that the idle fold keeps.
func loadCost(t *testing.T, rows int, o fold.BatchOptions) (allocated, kept int) {
	log := newLog()
	for i := range rows {
		m := &routesv1.Route{Tenant: "t", Domain: fmt.Sprint("d", i), NodeId: "n"}
		value, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		log.Set("route.t."+m.Domain, string(value))
	}
	b := fold.NewBuilder(log, &voidStore{Store: openStore(t, backends[0], t.TempDir())}, fold.Options{Bucket: "edge", Logger: quiet, Batch: o})
	if _, err := routesv1fold.RegisterRoute(b); err != nil {
		t.Fatal(err)
	}
	measure := func() (m runtime.MemStats) {
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return m
	}
	before := measure()
	f, err := b.Start(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if err := f.WaitApplied(testkit.Context(t), fold.Seq(rows)); err != nil || f.Status().Rejections != 0 {
		t.Fatal(err, f.Status().Rejections)
	}
	after := measure()
	allocated, kept = int(after.TotalAlloc-before.TotalAlloc)/rows, (int(after.HeapAlloc)-int(before.HeapAlloc))/rows
	t.Logf("%d bytes a row are allocated, and %d kept", allocated, kept)
	return allocated, kept
}

func TestALoadLeavesNoBuffers(t *testing.T) {
	if _, kept := loadCost(t, 10_000, fold.BatchOptions{Max: 10_000}); kept > 50 {
		t.Errorf("%d bytes a row are kept", kept)
	}
}

func TestABulkLoadAllocatesForAPartOfItsRows(t *testing.T) {
	whole, _ := loadCost(t, 10_000, fold.BatchOptions{Max: 10_000, BulkMax: 10_000})
	parts, _ := loadCost(t, 10_000, fold.BatchOptions{Max: 100, BulkMax: 10_000})
	if whole-parts < 500 {
		t.Errorf("%d bytes a row are allocated, and %d in one commit", parts, whole)
	}
}
