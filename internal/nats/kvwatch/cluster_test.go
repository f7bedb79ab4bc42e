package kvwatch

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

// fakeCluster plays the JetStream API for a compacted bucket with three replicas, so that a test decides what a real
// cluster leaves to chance.
type fakeCluster struct {
	history int64
	pending uint64 // of each new consumer
	// leaders has the leader of each stream info in turn, and places the server of each consumer. Their last repeats.
	leaders, places []string
	record          string // the reply to a read of the record of removed markers
	uncompacted     bool

	// With hasOnePlace, a consumer is refused while another exists, and for countsDeleted after its deletion.
	hasOnePlace   bool
	countsDeleted time.Duration

	createTakes time.Duration
	silence     time.Duration // of one follower, once a consumer has been requested

	mu      sync.Mutex
	infos   int
	placed  map[string]string // the server of each consumer
	deleted int
	freeAt  time.Time
	refused int
}

// source starts the API, and returns a source that uses it. Pull requests have no responders.
func (c *fakeCluster) source(t *testing.T) *Source {
	nc := testkit.Value(natstest.New(t).Connect())
	t.Cleanup(nc.Close)

	c.placed = map[string]string{}
	for subject, answer := range map[string]func(*nats.Msg) any{
		"fake.STREAM.INFO.>":     c.info,
		"fake.STREAM.MSG.GET.>":  func(*nats.Msg) any { return json.RawMessage(c.record) },
		"fake.CONSUMER.CREATE.>": c.create,
		"fake.CONSUMER.DELETE.>": c.delete,
	} {
		testkit.Value(nc.Subscribe(subject, func(m *nats.Msg) {
			c.mu.Lock()
			reply := answer(m)
			c.mu.Unlock()

			var delay time.Duration
			if strings.Contains(subject, ".CREATE.") {
				delay = c.createTakes
			}
			time.AfterFunc(delay, func() { _ = m.Respond(testkit.Value(json.Marshal(reply))) })
		}))
	}

	src := sourceOn(testkit.Value(jetstream.NewWithAPIPrefix(nc, "fake")))
	src.stream.API.Reach.Imports.Streams.Store(true) // the prefix needs no check
	return src
}

func (c *fakeCluster) info(*nats.Msg) any {
	leader := c.leaders[min(c.infos, len(c.leaders)-1)]
	c.infos++

	followers := []*jetstream.PeerInfo{{Current: true}, {Current: true}}
	if len(c.placed) > 0 {
		followers[1].Active = c.silence
	}

	reserved := map[string]uint64{"$KV.b." + trim.RecordKey: 1}
	if c.uncompacted {
		reserved = nil
	}

	return jetstream.StreamInfo{
		Config:  jetstream.StreamConfig{Name: "KV_b", Replicas: 3, MaxMsgsPerSubject: c.history},
		State:   jetstream.StreamState{FirstSeq: 1, LastSeq: 100_000, NumSubjects: 100_000, Subjects: reserved},
		Cluster: &jetstream.ClusterInfo{Name: "c", Leader: leader, Replicas: followers},
	}
}

func (c *fakeCluster) create(m *nats.Msg) any {
	if isFull := c.deleted < len(c.placed) || time.Now().Before(c.freeAt); c.hasOnePlace && isFull {
		c.refused++
		return json.RawMessage(`{"error":{"code":400,"err_code":10026,"description":"maximum consumers"}}`)
	}

	state := jsclient.ConsumerState{Name: strings.Split(m.Subject, ".")[4], NumPending: c.pending}
	state.Cluster.Leader = c.places[min(len(c.placed), len(c.places)-1)]
	c.placed[state.Name] = state.Cluster.Leader
	return state
}

func (c *fakeCluster) delete(*nats.Msg) any {
	c.deleted++
	c.freeAt = time.Now().Add(c.countsDeleted)
	return struct{}{}
}

// open opens a watch and closes it. It returns the server of its consumer, and how many consumers it has created.
func (c *fakeCluster) open(t *testing.T, after kv.Cursor) (server string, created int, err error) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx := testkit.Context(t)

		var w kv.Watch
		var consumer string
		if w, err = c.source(t).Open(ctx, kv.OpenRequest{Scope: kv.AllKeys(), After: after}); err == nil {
			consumer = w.Info().Consumer
			testkit.Must(t, w.Close(ctx))
		}

		synctest.Wait() // for the deletions that nobody awaits
		c.mu.Lock()
		defer c.mu.Unlock()

		server = c.placed[consumer]
		created = len(c.placed)
		if c.deleted < created {
			t.Errorf("%d consumers were deleted, want all %d", c.deleted, created)
		}
	})
	return server, created, err
}

// openBucket is a Bucket that is open, and is no mirror.
type openBucket struct{ Bucket }

func (openBucket) MustExist() {}

func (openBucket) ReadyWithInfo(context.Context) (*jetstream.StreamInfo, time.Time, error) {
	return nil, time.Time{}, nil
}

// sourceOn returns the source of the bucket "b".
func sourceOn(js jetstream.JetStream) *Source {
	newError := func(r *jsclient.Refusal) error { return jsclient.WithCode(errors.New(r.Description), r.ErrCode) }
	api := jsclient.New(js, time.Minute, newError)

	stream := kvstream.New(kvstream.Config{API: api, Name: "KV_b", Bucket: "b", LargeKeys: new(bucket.LargeKeys)})
	stream.Prefix = "$KV.b."
	stream.Timeout = time.Minute

	return New(openBucket{}, stream, Config{Batch: 100, MaxBytes: 1 << 20, Heartbeat: 5 * time.Second})
}
