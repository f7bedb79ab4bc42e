package runtime_test

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// Nodes with the same owned tables compete for the same leases.
func TestFormatOfCleanerID(t *testing.T) {
	log := kvtest.NewLog(kvtest.Options{Bucket: "tunnels", History: 1})
	b := runtime.NewBuilder(log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), runtime.Options{})
	testkit.Value(ownedv1fold.RegisterTunnel(b))
	testkit.Value(ownedv1fold.RegisterNote(b))
	f, err := b.Start(testkit.Context(t))
	testkit.Must(t, err)
	defer f.Close()

	testkit.Released(t, "the owned tables' ID in a cleaner's lease", runtime.CleanerID(f), "23a8256eb02b")
}
