package compat

import (
	"errors"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/proof/compat/testdata/old"
	"github.com/typedfold/fold/internal/proof/compat/testdata/old/oldfold"
	"github.com/typedfold/fold/internal/testkit"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// A candidate replaces a stored fence, and writes one in the format that released writers read.
func TestCampaignAfterAStoredFence(t *testing.T) {
	testkit.Long(t)
	fx, ctx := unpack(t), bounded(t)
	row, before := &old.Route{Tenant: "acme", Domain: "new"}, oldfold.NewRouteWriter(fx.bucket, fold.WithFencingToken("gen-1"))
	must(before.Put(ctx, row))(t)
	term := must(start(t, fx.bucket, emptyStore(t), fold.Options{}).Campaign(ctx, 2*time.Second))(t)
	if _, err := before.Put(ctx, row); !errors.Is(err, fold.ErrFencedOut) {
		t.Errorf("a write with the stored token: %v", err)
	}
	must(oldfold.NewRouteWriter(fx.bucket, term).Put(ctx, row))(t)
	equal(t, string(must(fx.bucket.Entry(ctx, kv.FenceKey(63)))(t).Value), `{"format":1,"token":"`+term.Token()+`","keys":64}`)
}
