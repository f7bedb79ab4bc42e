package router

import (
	"log/slog"
	"net/http"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestAStrictRouterRefusesRequestsWithoutNATS(t *testing.T) {
	ctx, nc := testkit.Context(t), jetStream(t, natstest.New(t)).Conn()
	r, err := Open(ctx, nc, t.TempDir(), slog.New(slog.DiscardHandler), fold.CreateBucket(fold.BucketConfig{}), fold.Join("a", nil), fold.StrictReadiness())
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	r.RefuseWhileNotReady()
	responds := func(want int) func() bool {
		return func() bool {
			code, _ := get(r, "h", "/")
			return code == want
		}
	}
	testkit.Eventually(t, "the router looks for a route", responds(http.StatusNotFound))
	nc.Close()
	testkit.Eventually(t, "the router refuses", responds(http.StatusServiceUnavailable))
}
