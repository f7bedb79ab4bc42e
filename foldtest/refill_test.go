package foldtest_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// The sleep in this file is in a synctest bubble.

func TestANodeInMemoryAwaitsNoExpiringRow(t *testing.T) {
	for name, c := range map[string]struct {
		kind         string
		hasPermanent bool
		writesAgain  bool
		follows      bool
	}{
		"an empty bucket":                {follows: true},
		"the permanent row is back":      {hasPermanent: true, writesAgain: true, follows: true},
		"the permanent row is missing":   {hasPermanent: true},
		"a table keeps its expired rows": {kind: "keep"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				bucket := map[string]string{"keep": "leases", "": "admin"}[c.kind]
				log := kvtest.NewLog(kvtest.Options{Bucket: bucket, Limits: kvtest.Limits{AllowTTL: true}})
				n := openChurned(t, c.kind, onBucket(log), fold.InMemory())
				for i := range 5 {
					testkit.Must(t, n.put(fmt.Sprint(i), "old", time.Hour))
				}
				if c.hasPermanent {
					testkit.Must(t, n.put("permanent", "old", 0))
				}
				log.Recreate()
				if c.writesAgain {
					log.Set("tenant.permanent", "\n\tpermanent")
				}
				time.Sleep(time.Minute)
				if err := n.ready(); (err == nil) != c.follows {
					t.Errorf("Ready returns %v, want it to follow the new bucket: %t", err, c.follows)
				}
			})
		})
	}
}
