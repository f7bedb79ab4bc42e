package compat

import (
	"errors"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/proof/compat/testdata/old"
	"github.com/typedfold/fold/internal/proof/compat/testdata/old/oldfold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// A candidate replaces a stored fence, and writes one in the format that released writers read.
func TestCampaignAfterAStoredFence(t *testing.T) {
	fx, ctx := unpack(t), testkit.Context(t)
	row, before := &old.Route{Tenant: "acme", Domain: "new"}, oldfold.NewRouteWriter(fx.bucket, runtime.WithFencingToken("gen-1"))
	testkit.Value(before.Put(ctx, row))

	// The candidate waits for its TTL, so that is short. A stall of the machine can end such a term, and then it campaigns again.
	candidate := start(t, fx.bucket, emptyStore(t), runtime.Options{})
	var term *runtime.Term
	testkit.Retry(t, func() error {
		if term != nil {
			term.Resign()
		}
		term = testkit.Value(candidate.Campaign(ctx, 2*time.Second))
		_, err := oldfold.NewRouteWriter(fx.bucket, term).Put(ctx, row)
		if term.Context().Err() == nil {
			testkit.Must(t, err)
		}
		return err
	})
	if _, err := before.Put(ctx, row); !errors.Is(err, runtime.ErrFencedOut) {
		t.Errorf("a write with the stored token: %v", err)
	}
	equal(t, string(testkit.Value(fx.bucket.Entry(ctx, kv.FenceKey(63))).Value), `{"format":1,"token":"`+term.Token()+`","keys":64}`)
}
