package kvwatch

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

// tenantLog is a bucket in which the tenant acme has written revision 1, and another has filled revisions 2 to 4.
type tenantLog struct {
	t      *testing.T
	js     jetstream.JetStream
	stream jetstream.Stream
	reads  *nats.Subscription
	// marks has the time of each revision, from 1.
	marks []kv.Watermark
}

// newTenantLog creates the bucket with the replicas and the limit on consumers of config.
func newTenantLog(t *testing.T, nc *nats.Conn, config jetstream.StreamConfig) *tenantLog {
	t.Cleanup(nc.Close)
	l := &tenantLog{t: t, js: testkit.Value(jetstream.New(nc))}

	config.Name = "KV_b"
	config.Subjects = []string{"$KV.b.>"}
	l.stream = testkit.Value(l.js.CreateStream(testkit.Context(t), config))

	l.put("acme.a", 1)
	for range 3 {
		l.put("globex.a", 300_000)
	}
	l.reads = testkit.Value(nc.SubscribeSync("$JS.API.STREAM.MSG.GET.KV_b"))
	return l
}

func (l *tenantLog) put(key string, size int) {
	time.Sleep(2 * time.Millisecond) // Real time: it only separates the messages' times.

	ctx := testkit.Context(l.t)
	testkit.Value(l.js.Publish(ctx, "$KV.b."+key, make([]byte, size)))
	state := testkit.Value(l.stream.Info(ctx)).State
	l.marks = append(l.marks, kv.Watermark{Revision: state.LastSeq, UnixNano: state.LastTime.UnixNano()})
}

// resume returns the request of a node of acme that has received only revision 1. Its watermark has the time of another
// revision, unless that is 0.
func (l *tenantLog) resume(cursor, followedTo uint64) kv.OpenRequest {
	req := kv.OpenRequest{Scope: testkit.Value(kv.Prefixes("acme.")), After: kv.CursorAt(cursor)}
	req.Known = kv.LogIdentity{Samples: []kv.Sample{kv.Sample(l.marks[0])}, SampledLast: true}
	if followedTo > 0 {
		req.Stood = kv.Watermark{Revision: cursor, UnixNano: l.marks[followedTo-1].UnixNano}
	}
	return req
}

// open opens a watch and closes it. It returns the revisions at which the server was told to search.
func (l *tenantLog) open(req kv.OpenRequest) (searches []uint64, err error) {
	ctx := testkit.Context(l.t)
	w, err := sourceOn(l.js).Open(ctx, req)
	if err == nil {
		testkit.Must(l.t, w.Close(ctx))
	}
	return l.searches(ctx), err
}

func (l *tenantLog) searches(ctx context.Context) (from []uint64) {
	testkit.Must(l.t, l.js.Conn().FlushWithContext(ctx))
	for pending, _, _ := l.reads.Pending(); pending > 0; pending-- {
		var read jsclient.MsgGetRequest
		testkit.Must(l.t, json.Unmarshal(testkit.Value(l.reads.NextMsgWithContext(ctx)).Data, &read))
		if read.NextFor != "" {
			from = append(from, read.Seq)
		}
	}
	return slices.Compact(from) // a slow request is sent again
}

func TestSearchForARewindUnderAScope(t *testing.T) {
	// Revision 5 belongs to another tenant, and revision 6 to acme.
	for name, c := range map[string]struct {
		cursor, followedTo uint64
		searches           []uint64
		want               error
	}{
		"an ordinary restart":                {5, 5, nil, nil},
		"a watermark before the cursor":      {5, 3, []uint64{4}, nil},
		"no watermark":                       {5, 0, []uint64{2}, nil},
		"the cursor's revision is reused":    {6, 4, []uint64{5}, kv.ErrLogRewound},
		"only that revision is reused":       {6, 5, []uint64{6}, kv.ErrLogRewound},
		"an earlier revision is reused":      {7, 4, []uint64{5}, kv.ErrLogRewound},
		"a reused revision and no watermark": {6, 0, []uint64{2}, kv.ErrLogRewound},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				l := newTenantLog(t, testkit.Value(natstest.New(t).Connect()), jetstream.StreamConfig{MaxConsumers: 1})
				for _, key := range []string{"globex.b", "acme.b", "globex.c"} {
					l.put(key, 1)
				}

				searches, err := l.open(l.resume(c.cursor, c.followedTo))
				if !errors.Is(err, c.want) || !slices.Equal(searches, c.searches) {
					t.Errorf("got %v and searches from %v, want %v and %v", err, searches, c.want, c.searches)
				}
			})
		})
	}
}

func TestScopedRestartAfterNoWriteNeedsNoConsumer(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		nc := testkit.Value(natstest.New(t).Connect())
		l := newTenantLog(t, nc, jetstream.StreamConfig{})
		creations := testkit.Value(nc.SubscribeSync("$JS.API.CONSUMER.CREATE.>"))

		searches, err := l.open(l.resume(4, 4))
		if created, _, _ := creations.Pending(); err != nil || searches != nil || created != 1 {
			t.Errorf("got %v, searches from %v and %d consumers, want only the watch's", err, searches, created)
		}
	})
}

func TestRewindIsFoundIfTheServerRefusesTheConsumer(t *testing.T) {
	denies := natstest.Options{User: "node", Password: "p", Tune: func(o *server.Options) {
		denied := &server.SubjectPermission{Deny: []string{"$JS.API.CONSUMER.CREATE.KV_b.*.$KV.b._fold.>"}}
		o.Username, o.Password = "", ""
		o.Users = []*server.User{{Username: "node", Password: "p", Permissions: &server.Permissions{Publish: denied}}}
	}}

	for name, options := range map[string]natstest.Options{"a limit": {}, "a permission": denies} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				nc := testkit.Value(natstest.New(t, options).Connect())
				l := newTenantLog(t, nc, jetstream.StreamConfig{MaxConsumers: 1})
				l.put("acme.b", 1)
				if options.User == "" {
					testkit.Value(l.stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "other"}))
				}

				searches, err := l.open(l.resume(5, 4))
				if !errors.Is(err, kv.ErrLogRewound) || !slices.Equal(searches, []uint64{2}) {
					t.Errorf("got %v and searches from %v, want a rewound log and one from 2", err, searches)
				}
			})
		})
	}
}

func TestServersLocateAScopedWatermarkInACluster(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		nc := testkit.Value(natstest.Connect(natstest.NewProcesses(t, v, 3, "").URL()))
		l := newTenantLog(t, nc, jetstream.StreamConfig{Replicas: 3})
		l.put("acme.b", 1)

		// The consumer is on any replica. One that lags causes a search, but must hide nothing.
		for range 5 {
			testkit.Eventually(t, "a restart without a search", func() bool {
				searches, err := l.open(l.resume(4, 4))
				testkit.Must(t, err)
				return searches == nil
			})
		}
		if _, err := l.open(l.resume(5, 4)); !errors.Is(err, kv.ErrLogRewound) {
			t.Errorf("after a reused revision: got %v, want %v", err, kv.ErrLogRewound)
		}
	})
}

// An account whose export covers only the consumers of its own keys gets no responders for any other.
func TestRewindIsFoundIfNobodyAnswersForTheConsumer(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := natstest.New(t)
		const request = "$JS.API.CONSUMER.CREATE.KV_b.*.$KV.b._fold.none"
		testkit.Must(t, natstest.Raw(s).GlobalAccount().AddMapping(request, "nobody"))
		l := newTenantLog(t, testkit.Value(s.Connect()), jetstream.StreamConfig{})
		l.put("globex.b", 1)
		l.put("acme.b", 1)

		for cursor, want := range map[uint64]error{5: nil, 6: kv.ErrLogRewound} {
			searches, err := l.open(l.resume(cursor, 4))
			if !errors.Is(err, want) || !slices.Equal(searches, []uint64{2}) {
				t.Errorf("cursor %d: got %v and searches from %v, want %v and one from 2", cursor, err, searches, want)
			}
		}
	})
}
