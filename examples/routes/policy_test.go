package main

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/foldtest"
)

func TestPolicyOfMoreRulesThanABatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := foldtest.Open(t, tunnelsv1fold.Policy)
		term, err := db.Node.Campaign(t.Context(), 10*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		for _, rules := range []uint64{2500, 1200} {
			services := map[string]string{}
			for i := range rules {
				services[fmt.Sprintf("h%d.example/", i)] = "web"
			}
			if err := writePolicy(t.Context(), db.With(term).Rule, services); err != nil {
				t.Fatal(err)
			}
			if got, err := db.Tables.Rule.Count(t.Context(), tunnelsv1fold.RuleAll()); got != rules || err != nil {
				t.Fatalf("%d rules, %v; want %d", got, err, rules)
			}
		}
	})
}
