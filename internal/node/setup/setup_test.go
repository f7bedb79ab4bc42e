package setup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// Most tests with servers are those of fold bucket, in cmd/fold.

func TestVersions(t *testing.T) {
	for version, want := range map[string]Level{
		"1.20.0": Problem, "2.9.25": Problem, "2.10.0": Note, "v2.11.17": Note, "2.12.0": Problem, "2.12.0-RC.3": Problem,
		"2.12.1": "", "2.15.3": "", "3.0.0": "", "next": Unchecked,
	} {
		var got Level
		for _, f := range versionFindings(version) {
			got = f.Level
			if strings.Contains(f.Text, "elections") {
				t.Errorf("got %q, but Elect works on every supported version", f.Text)
			}
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", version, got, want)
		}
	}
}

func TestReplicasOn211GetANote(t *testing.T) {
	b := Of(testkit.Value(jetstream.New(new(nats.Conn))), "edge")
	for _, c := range []struct {
		version        string
		replicas, want int
	}{{"2.11.0", 2, 1}, {"2.11.17", 3, 1}, {"2.11.17", 1, 0}, {"", 3, 0}, {"2.12.1", 3, 0}, {"next", 3, 0}} {
		settings := config{Replicas: c.replicas, Metadata: map[string]string{"_nats.ver": c.version}}
		got := b.replicaVersionFindings(&jetstream.StreamInfo{Config: settings})
		hasWrongLevel := len(got) > 0 && got[0].Level != Note
		if len(got) != c.want || hasWrongLevel {
			t.Errorf("%d replicas on %q: got %v, want %d notes", c.replicas, c.version, got, c.want)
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
		if got := fmt.Sprint(roomIn(c.account, &c.data).admit(&c.data, []sidebucket.Kind{sidebucket.Roster})); !strings.Contains(got, c.want) {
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

func TestFixesThatCanChangeTheCreationTimeNeedYes(t *testing.T) {
	js, _ := jetstream.New(new(nats.Conn))
	b, roster := Of(js, "edge"), sidebucket.Roster.Stream("edge")
	fix := func(subject, topic string) Finding {
		mend := func(context.Context) error { return nil }
		return Finding{Subject: subject, Topic: topic, Hint: b.fixCommand(), mend: mend}
	}
	for name, c := range map[string]struct {
		findings []Finding
		risky    bool
	}{
		"the data":             {[]Finding{fix(b.stream, "full")}, true},
		"leftover rows":        {[]Finding{fix(b.stream, leftoverTopic)}, false},
		"the roster":           {[]Finding{fix(roster, "replicas")}, false},
		"a move of the roster": {[]Finding{fix(roster, "replicas"), fix(roster, "storage")}, true},
		"the end of a move":    {[]Finding{fix(roster, "complete")}, true},
	} {
		for _, yes := range []bool{false, true} {
			findings := slices.Clone(c.findings)
			b.guardCreationTime(findings, new(jetstream.StreamInfo), yes) // a single server of version 2.10
			for _, f := range findings {
				mends, warns := f.mend != nil, strings.Contains(f.Hint, " --fix --yes")
				if want := yes || !c.risky; mends != want || warns != c.risky {
					t.Errorf("%s, confirmed %v: mends %v, warns %v; want %v, %v",
						name, yes, mends, warns, want, c.risky)
				}
			}
		}
	}
}

func TestANewBucketGetsNoTTLsThatOneServerLacks(t *testing.T) {
	for oldest, want := range map[string]bool{"2.10.27": true, "2.11.0": false} {
		_, err := fitCluster([]string{"2.12.1", oldest}, &config{AllowMsgTTL: true}, nil)
		if refused := err != nil; refused != want {
			t.Errorf("with a server on %s: got %v, want a refusal: %v", oldest, err, want)
		}
	}
}

// The connected server is new, and the domain's servers answer as version 2.10 does.
func TestADomainThatReportsNoVersionIsOld(t *testing.T) {
	ctx, nc := testkit.Context(t), testkit.Value(natstest.New(t).Connect())
	t.Cleanup(nc.Close)
	testkit.Value(nc.Subscribe("$JS.old.API.>", func(m *nats.Msg) {
		_ = m.Respond([]byte(`{"cluster":{"name":"c","leader":"a"}}`))
	}))
	b := Of(testkit.Value(jetstream.NewWithDomain(nc, "old")), "edge")
	origin := &jetstream.StreamInfo{Config: config{Replicas: 3, Metadata: map[string]string{"_nats.ver": "2.11.0"}}}
	for want, err := range map[string]error{
		"would skip the markers": b.admitMirror(ctx, b, origin),
		"lacks allow_msg_ttl":    b.checkKnown(ctx, map[string]any{"allow_msg_ttl": true}),
	} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want a refusal with %q", err, want)
		}
	}
}
