package natskv

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsclient"
)

func TestWhichStreamsSplitBatches(t *testing.T) {
	for version, splitsForAccount := range map[string]bool{
		"": true, "next": true, "2.12.9": true, "2.15.3": true, "2.15.4-RC.1": true,
		"2.15.4": false, "2.15.10": false, "2.16.0": false, "3.0.0": false,
	} {
		for _, replicas := range []int{1, 3} {
			c := &jetstream.StreamConfig{Replicas: replicas, Metadata: map[string]string{"_nats.ver": version}}
			account := splitsBatches(c, newAPIError(&jsclient.Refusal{ErrCode: jsclient.CodeAccountFull}))
			server := splitsBatches(c, newAPIError(&jsclient.Refusal{ErrCode: jsclient.CodeInsufficient}))
			if account != (splitsForAccount && replicas == 1) || server != (replicas == 1) {
				t.Errorf("%q with %d replicas: account splits: %v, server: %v", version, replicas, account, server)
			}
		}
	}
}

func TestRoomInAccount(t *testing.T) {
	tier := jetstream.Tier{Store: 300, Memory: 30, Limits: jetstream.AccountLimits{MaxStore: 900, MaxMemory: 90}}
	flat := jetstream.AccountInfo{Tier: tier}
	tiered := jetstream.AccountInfo{Tiers: map[string]jetstream.Tier{"R3": tier}}
	for _, c := range []struct {
		account jetstream.AccountInfo
		stream  jetstream.StreamConfig
		want    int64
	}{
		{flat, jetstream.StreamConfig{Replicas: 1}, 600},
		{flat, jetstream.StreamConfig{Replicas: 3}, 200},
		{flat, jetstream.StreamConfig{Replicas: 3, Storage: jetstream.MemoryStorage}, 20},
		{tiered, jetstream.StreamConfig{Replicas: 3}, 800},
	} {
		if got := roomInAccount(&c.account, &c.stream); got != c.want {
			t.Errorf("the room is %d, want %d", got, c.want)
		}
	}
}
