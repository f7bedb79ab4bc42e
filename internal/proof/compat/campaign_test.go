package compat

import (
	"errors"
	"testing"

	"github.com/typedfold/fold/internal/proof/compat/testdata/old"
	"github.com/typedfold/fold/internal/proof/compat/testdata/old/oldfold"
	"github.com/typedfold/fold/internal/testkit"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// A candidate replaces a stored fence, and writes one in the format that released writers read.
func TestCampaignAfterAStoredFence(t *testing.T) {
	fx, ctx := unpack(t), testkit.Context(t)
	row, before := &old.Route{Tenant: "acme", Domain: "new"}, oldfold.NewRouteWriter(fx.bucket, fold.WithFencingToken("gen-1"))
	testkit.Value(before.Put(ctx, row))
	term := testkit.Value(start(t, fx.bucket, emptyStore(t), fold.Options{}).Campaign(ctx, testkit.Patience))
	if _, err := before.Put(ctx, row); !errors.Is(err, fold.ErrFencedOut) {
		t.Errorf("a write with the stored token: %v", err)
	}
	testkit.Value(oldfold.NewRouteWriter(fx.bucket, term).Put(ctx, row))
	equal(t, string(testkit.Value(fx.bucket.Entry(ctx, kv.FenceKey(63))).Value), `{"format":1,"token":"`+term.Token()+`","keys":64}`)
}
