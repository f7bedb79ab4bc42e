package main

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestBucketFixKeepsAFence(t *testing.T) {
	t.Parallel()
	d, ctx := newDesk(t, natstest.New(t).URL()), testkit.Context(t)
	d.expect(0, "create edge --with none")
	b := testkit.Value(natskv.Bind(ctx, d.js, "edge", natskv.BucketConfig{}))
	testkit.Value(b.InstallFence(ctx, "gen-2"))
	wantKept := func() kv.FenceRecord {
		t.Helper()
		record, err := b.FenceRecord(ctx)
		if lost := b.CheckFence(ctx); err != nil || lost != nil || record.Token != "gen-2" {
			t.Fatalf("the token is %q (%v), and its check gives %v; want gen-2 and no error", record.Token, err, lost)
		}
		return record
	}

	d.expect(1, "check edge --fix --yes --discard old --max-bytes 1MB", "fencing token", "fold fence edge --clear")
	refusal := d.expect(1, "check edge --fix --yes --max-age 1h", "would remove its fencing token")
	wantKept()
	d.follow(refusal)
	exempt := wantKept()
	if age := d.info("KV_edge").Config.MaxAge; age.Hours() != 1 {
		t.Errorf("the max age is %v after the hint's command, want 1h", age)
	}

	d.expect(1, "check edge --fix --yes --marker-ttl 0", "fencing token")
	d.expect(0, "check edge --fix --yes --max-age 30m")
	if now := wantKept(); now != exempt {
		t.Errorf("the record is %v, want the earlier %v", now, exempt)
	}

	testkit.Value(b.InstallFence(ctx, ""))
	d.expect(0, "check edge --fix --yes --marker-ttl 0 --discard old --max-bytes 1MB")
}
