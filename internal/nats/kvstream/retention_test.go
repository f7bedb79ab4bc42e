package kvstream

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestRestoredStreamHasNoKnownAge(t *testing.T) {
	created := time.Unix(1000, 0)
	cluster := &jetstream.ClusterInfo{Name: "c"}

	for name, c := range map[string]struct {
		cluster         *jetstream.ClusterInfo
		first, messages uint64
		firstAfter      time.Duration
		known           bool
	}{
		"a hot key on one server":     {nil, 900, 1, time.Second, true},
		"a hot key on a leaf node":    {&jetstream.ClusterInfo{Name: "eu", Leader: "eu"}, 900, 1, time.Second, true},
		"an overwritten first row":    {cluster, 2, 50, time.Second, true},
		"a restored message":          {cluster, 2, 50, -time.Second, false},
		"only writes since a restore": {cluster, 62, 1, time.Second, false},
	} {
		info := &jetstream.StreamInfo{Created: created, Cluster: c.cluster}
		info.State = jetstream.StreamState{FirstSeq: c.first, Msgs: c.messages, FirstTime: created.Add(c.firstAfter)}
		if got := began(info); got.IsZero() == c.known {
			t.Errorf("%s: got %v, want a known time: %t", name, got, c.known)
		}
	}
}

func TestLifeOfAMessage(t *testing.T) {
	for name, c := range map[string]struct {
		history int64
		sawTTL  bool
		want    time.Duration
	}{
		"any TTL":               {1, true, time.Second},
		"TTLs that are raised":  {5, true, time.Minute},
		"TTLs that nobody uses": {1, false, time.Hour},
	} {
		st := &Stream{}
		st.SeenTTL = new(bucket.SeenTTL)
		if c.sawTTL {
			st.SeenTTL.Note()
		}
		info := &jetstream.StreamInfo{Config: jetstream.StreamConfig{
			MaxAge: time.Hour, AllowMsgTTL: true, SubjectDeleteMarkerTTL: time.Minute, MaxMsgsPerSubject: c.history,
		}}
		if got := st.Retention(info).Floor.Life; got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestAMessageThatOutlivesTheMaxAgeHidesNoEviction(t *testing.T) {
	now := time.Unix(100_000, 0)
	for age, want := range map[time.Duration]bool{time.Minute: false, time.Hour: true} {
		st := &Stream{}
		info := &jetstream.StreamInfo{
			Config: jetstream.StreamConfig{MaxAge: time.Hour, AllowMsgTTL: true}, TimeStamp: now,
			State: jetstream.StreamState{FirstSeq: 1, LastSeq: 9, Msgs: 2, FirstTime: now.Add(-age)},
		}
		if got := eviction.Of(st.Retention(info)).HasEvicted(); got != want {
			t.Errorf("with a first message of the age %v, HasEvicted is %t, want %t", age, got, want)
		}
	}
}

func TestOnlyTheOwnBoundFollowsALowPayloadLimit(t *testing.T) {
	const payload = 64 << 10
	nc := testkit.Value(natstest.New(t, natstest.Options{MaxPayload: payload}).Connect())
	defer nc.Close()
	st := &Stream{}
	st.API.Conn = nc

	for name, c := range map[string]struct {
		config       jetstream.StreamConfig
		largest, own uint64
	}{
		"no maximum value size": {jetstream.StreamConfig{MaxBytes: 1 << 30}, 1 << 20, payload},
		"a maximum value size":  {jetstream.StreamConfig{MaxBytes: 1 << 30, MaxMsgSize: 100}, 100, 0},
	} {
		log := st.LogInfo(&jetstream.StreamInfo{Config: c.config})
		if c.own != 0 {
			c.own += messageOverhead
		}
		if largest := c.largest + messageOverhead; log.Largest != largest || log.LargestOwn != c.own {
			t.Errorf("%s: got the bounds %d and %d, want %d and %d", name, log.Largest, log.LargestOwn, largest, c.own)
		}
	}
}
