package setup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/side"
)

// The tests with servers are those of fold bucket, in cmd/fold.

func TestVersions(t *testing.T) {
	for version, want := range map[string]Level{
		"1.20.0": Problem, "2.9.25": Problem, "2.10.0": Note, "v2.11.17": Note, "2.12.0": Problem, "2.12.0-RC.3": Problem,
		"2.12.1": "", "2.15.3": "", "3.0.0": "", "next": Unchecked,
	} {
		var got Level
		for _, f := range versionFindings(version) {
			got = f.Level
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", version, got, want)
		}
	}
}

func TestSizes(t *testing.T) {
	for text, want := range map[string]int64{"0": -1, "1000": 1000, "50MB": 50 << 20, "50MiB": 50 << 20, "1.5g": 3 << 29, "2 KB": 2048} {
		for _, text := range []string{text, sizeFlag(want)} {
			if got := (Settings{"max-bytes": text}).over(config{}).MaxBytes; got != want {
				t.Errorf("%s: got %d, want %d", text, got, want)
			}
		}
	}
}

func TestRoomCountsReplicasUnlessTiered(t *testing.T) {
	tier := jetstream.Tier{ReservedStore: 20 << 20, Limits: jetstream.AccountLimits{MaxStore: 50 << 20, StoreMaxStreamBytes: 40 << 20}}
	flat, tiered := &jetstream.AccountInfo{Tier: tier}, &jetstream.AccountInfo{Tiers: map[string]jetstream.Tier{"R3": tier}}
	for _, c := range []struct {
		account *jetstream.AccountInfo
		data    config
		want    string
	}{
		{flat, config{Replicas: 3, MaxBytes: 9 << 20}, "<nil>"},
		{flat, config{Replicas: 3, MaxBytes: 9<<20 + 1}, "each of 3 replicas"},
		{flat, config{MaxBytes: 41 << 20}, "limits each stream"},
		{flat, config{Storage: jetstream.MemoryStorage}, "no memory storage"},
		{tiered, config{Replicas: 3, MaxBytes: 29 << 20}, "<nil>"},
		{tiered, config{Replicas: 3, MaxBytes: 30 << 20}, "needs 31.0 MiB"},
		{tiered, config{Replicas: 1}, "in tier R1"},
	} {
		if got := fmt.Sprint(roomIn(c.account, &c.data).admit(&c.data, []side.Kind{side.Roster})); !strings.Contains(got, c.want) {
			t.Errorf("%d bytes, %d replicas: got %s, want %s", c.data.MaxBytes, c.data.Replicas, got, c.want)
		}
	}
}

func TestConsumersAtTheServersDefaultLimit(t *testing.T) {
	nc := new(nats.Conn)
	js, _ := jetstream.New(nc)
	for used, want := range map[int]int{899: 0, 1000: 1, 1001: 0} {
		info := &jetstream.StreamInfo{State: jetstream.StreamState{Consumers: used}}
		info.Config.Metadata = map[string]string{"_nats.ver": "2.15.3"}
		if got := Of(js, "edge").consumerFindings(info, -1); len(got) != want {
			t.Errorf("%d consumers: got %v, want %d findings", used, got, want)
		}
	}
}

func TestOtherLog(t *testing.T) {
	log := func(created, firstTime int64, first, last uint64) *jetstream.StreamInfo {
		state := jetstream.StreamState{Msgs: 1, FirstSeq: first, FirstTime: time.Unix(firstTime, 0), LastSeq: last}
		return &jetstream.StreamInfo{Created: time.Unix(created, 0), State: state}
	}
	for name, c := range map[string]struct {
		origin *jetstream.StreamInfo
		want   bool
	}{
		"ahead":                 {log(1, 30, 7, 20), false},
		"restored whole":        {log(50, 10, 3, 9), false},
		"restored to earlier":   {log(50, 10, 3, 8), true},
		"re-created and longer": {log(50, 51, 1, 20), true},
	} {
		if got := otherLog(log(20, 10, 3, 9), c.origin); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestMirrorsOfAReplicatedOrigin(t *testing.T) {
	js, _ := jetstream.New(new(nats.Conn))
	origin := &jetstream.StreamInfo{Config: config{Replicas: 3, Metadata: map[string]string{"_nats.ver": "2.11.0"}}}
	for version, want := range map[string]bool{"2.10.27": true, "2.11.0": false} {
		got, err := Of(js, "edge").misreadWrites(t.Context(), origin, version)
		if err != nil || strings.Contains(got, "markers") != want {
			t.Errorf("a mirror on %s skips %q, with error %v; want markers: %v", version, got, err, want)
		}
	}
}
