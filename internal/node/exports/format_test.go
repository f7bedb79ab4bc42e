package exports

import (
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestFormatOfExports(t *testing.T) {
	_, e := newExporter(t)
	scoped, err := NewArtifacts(e.Config, nil, testkit.Value(kv.Prefixes("w.", "n.")))
	testkit.Must(t, err)

	for _, c := range []struct{ format, got, want string }{
		{"the key of a bucket's artifacts", e.own.key, "edge"},
		{"the key of a scope's artifacts", scoped.own.key, "edge-fa8ad764b24d"},
		{"an export lease's key", leaseKey(e.own), "export.edge"},
		{"an exporter's reply subject", natsperm.ExportReply("edge"), "_FOLD.edge.exporting."},
	} {
		testkit.Released(t, c.format, c.got, c.want)
	}
}

func TestFormatOfTurns(t *testing.T) {
	ctx, e := newExporter(t)

	// Each try picks a turn at random. The chance that 300 tries miss one of 8 is below 1e-16.
	for range 300 {
		testkit.Value(e.acquireTurn(ctx))
	}

	bucket := testkit.Value(e.JS.KeyValue(ctx, "edge-turns"))
	keys := testkit.Value(bucket.Keys(ctx))
	slices.Sort(keys)
	testkit.Released(t, "the keys of the turns to download", strings.Join(keys, " "),
		"download.0 download.1 download.2 download.3 download.4 download.5 download.6 download.7")
}
