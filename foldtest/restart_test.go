package foldtest_test

import (
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/foldtest"
)

func TestNodeOfAnUnwrittenBucketRestartsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := foldtest.Start(t, tunnelsv1fold.Policy)
		p.CutOff()
		p = p.Restart()
		if _, ok, err := p.Tables.Rule.Get(t.Context(), tunnelsv1fold.RuleKey{Host: "example.com", Path: "/"}); ok || err != nil {
			t.Errorf("found: %v, error: %v", ok, err)
		}
	})
}
