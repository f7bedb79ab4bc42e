package sidebucket

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

func TestBudgetLeavesTheDataItsRoom(t *testing.T) {
	const mb = 1 << 20
	stream := func(replicas int, limit int64, used uint64) *jetstream.StreamInfo {
		return &jetstream.StreamInfo{Config: jetstream.StreamConfig{Replicas: replicas, MaxBytes: limit * mb}, State: jetstream.StreamState{Bytes: used * mb}}
	}
	plain := func(limit int64, reserved, used uint64) jetstream.AccountInfo {
		return jetstream.AccountInfo{Store: used * mb, ReservedStore: reserved * mb, Limits: jetstream.AccountLimits{MaxStore: limit * mb}}
	}
	tiered := jetstream.AccountInfo{Tiers: map[string]jetstream.Tier{"R1": plain(5, 5, 5).Tier, "R3": plain(50, 14, 0).Tier}}
	perStream, clustered := plain(50, 14, 0), stream(1, 10, 0)
	perStream.Limits.StoreMaxStreamBytes = 10 * mb
	clustered.Cluster = &jetstream.ClusterInfo{Name: "c"}
	atLeaf := stream(1, 10, 0)
	atLeaf.Cluster = &jetstream.ClusterInfo{Name: "eu", Leader: "eu"}
	for name, c := range map[string]struct {
		account           jetstream.AccountInfo
		data, files       *jetstream.StreamInfo
		first, most, hold int64
	}{
		"one replica":                 {plain(50, 14, 0), stream(1, 10, 0), nil, 12, 36, 40},
		"its own use does not count":  {plain(50, 26, 11), stream(1, 10, 3), stream(1, 12, 8), 12, 36, 40},
		"three replicas":              {plain(51, 14, 0), stream(3, 10, 0), nil, 2, 3, 7},
		"three replicas later":        {plain(51, 14, 0), clustered, nil, 3, 37, 41},
		"a leaf node is no cluster":   {plain(50, 14, 0), atLeaf, nil, 12, 36, 40},
		"a tier counts one replica":   {tiered, stream(3, 10, 0), nil, 12, 36, 40},
		"a store in another tier":     {tiered, stream(3, 10, 0), stream(1, 5, 5), 12, 36, 40},
		"a limit for each stream":     {perStream, stream(1, 10, 0), nil, 10, 10, 40},
		"a second bucket":             {plain(50, 38, 6), stream(1, 10, 0), nil, 4, 12, 34},
		"data without a limit":        {plain(50, 6, 14), stream(1, -1, 14), nil, 10, 20, 24},
		"other streams without one":   {plain(50, 10, 31), stream(1, 10, 0), nil, 3, 9, 9},
		"the data has all the room":   {plain(50, 50, 0), stream(1, 50, 0), nil, 0, 0, 0},
		"a large account is not used": {plain(100_014, 14, 0), stream(1, 10, 0), nil, 1024, 100_000, 100_004},
	} {
		b := budgetOf(&c.account, c.data, c.files)
		if got, want := [3]int64{b.first(c.data, 0), b.most, b.hold}, [3]int64{c.first * mb, c.most * mb, c.hold * mb}; got != want || !b.needsLimit {
			t.Errorf("%s: first, most and hold are %v, want %v", name, got, want)
		}
	}
	if b := budgetOf(new(plain(-1, 10, 0)), stream(1, 10, 0), nil); b.needsLimit || b.hold != Unlimited {
		t.Errorf("an account without limits has the budget %+v", b)
	}
}
