package fleet

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestADeadNodeInMemoryIsNotWaitedFor(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{})
	w.fill(3)
	own := w.node("own", nodeConfig{})
	for name, inMemory := range map[string]bool{"disk": false, "memory": true} {
		e := entry{Name: name, Instance: strings.ToUpper(name),
			place: place{Scope: scopeSum(kv.AllKeys()), InMemory: inMemory}}
		testkit.Value(w.roster.Put(w.ctx, name, testkit.Value(json.Marshal(e)), kv.PutOptions{}))
	}

	report := w.compareStore(own)
	wantPrinted(t, "the missing nodes", report.Missing, "[disk]")
	wantPrinted(t, "the skipped nodes", report.Skipped, "[memory]")
}
