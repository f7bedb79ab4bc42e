package setup

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
)

// withSilentReplica returns the bucket through an API that shows a replica which first answers after some time.
func (s shop) withSilentReplica(silence time.Duration) *Bucket {
	nc := s.js.Conn()
	began := time.Now()
	testkit.Value(nc.Subscribe("relay.>", func(m *nats.Msg) {
		subject := strings.TrimPrefix(m.Subject, "relay.")
		reply, err := nc.Request("$JS.API."+subject, m.Data, time.Second)
		if err != nil {
			return
		}

		var info jetstream.StreamInfo
		if subject == "STREAM.INFO."+s.stream && json.Unmarshal(reply.Data, &info) == nil {
			replica := &jetstream.PeerInfo{Name: "second", Lag: 3, Current: time.Since(began) > silence}
			info.Cluster = &jetstream.ClusterInfo{Name: "c", Leader: "first", Replicas: []*jetstream.PeerInfo{replica}}
			reply.Data = testkit.Value(json.Marshal(info))
		}
		_ = m.Respond(reply.Data) // the requester fails otherwise
	}))
	return Of(testkit.Value(jetstream.NewWithAPIPrefix(nc, "relay")), s.name)
}

func TestFixReportsASilentReplicaInsteadOfWaitingForIt(t *testing.T) {
	for silence, want := range map[time.Duration]bool{2 * time.Second: false, time.Hour: true} {
		inShop(t, nil, func(s shop) {
			b := s.withSilentReplica(silence)
			report, err := b.Fix(testkit.Context(s), Wanted{Settings: Settings{"max-bytes": "5MB"}})
			testkit.Must(s, err)

			namesReplica := func(f Finding) bool { return f.Level == Problem && strings.HasSuffix(f.Text, ": second") }
			if got := slices.ContainsFunc(report.Findings, namesReplica); got != want || !report.Has(Fixed) {
				s.Errorf("silent for %v: got %+v; want a fix, and the replica as a problem: %t",
					silence, report.Findings, want)
			}
		})
	}
}
