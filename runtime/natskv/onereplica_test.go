package natskv_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// onOneReplica runs a subtest in virtual time. The key "k" has the value "old" at the revision at.
func onOneReplica(t *testing.T, name string, history int, test func(t *testing.T, s *split, at kv.Version)) {
	t.Run(name, func(t *testing.T) {
		natstest.Virtual(t, func(t *testing.T) {
			s := newSplit(t, newRig(t, natskv.BucketConfig{History: history}))
			at := kv.Revision(s.put(t, "k", "old"))
			s.rebind(t)
			test(t, s, at)
		})
	})
}

func (s *split) updateK(t *testing.T, at kv.Version, o kv.PutOptions) (kv.Version, error) {
	return s.writer.Update(testkit.Context(t), "k", []byte("new"), at, o)
}

// fence installs a fence, and returns the options of a write under it.
func (s *split) fence(t *testing.T, token string) kv.PutOptions {
	testkit.Value(s.bucket.InstallFence(testkit.Context(t), token))
	return kv.PutOptions{Fence: testkit.Value(s.bucket.FenceRecord(testkit.Context(t))).Revision}
}

// edit changes the settings of the bucket's stream.
func (s *split) edit(t *testing.T, change func(*jetstream.StreamInfo)) {
	info := testkit.Value(s.js.Stream(testkit.Context(t), "KV_b")).CachedInfo()
	change(info)
	testkit.Value(s.js.UpdateStream(testkit.Context(t), info.Config))
}

// The proxy drops a reply without closing the connection, as when another server of a cluster restarts.
func TestOneReplicaSettlesAWriteWhoseReplyIsLost(t *testing.T) {
	for _, fenced := range []bool{false, true} {
		run := func(name string, history int, test func(*testing.T, *split, kv.Version, kv.PutOptions)) {
			name = fmt.Sprintf("%s, fenced %v", name, fenced)
			onOneReplica(t, name, history, func(t *testing.T, s *split, at kv.Version) {
				var o kv.PutOptions
				if fenced {
					o = s.fence(t, "token")
				}
				test(t, s, at, o)
			})
		}

		for _, stored := range []bool{false, true} {
			run(fmt.Sprint("stored ", stored), 64, func(t *testing.T, s *split, at kv.Version, o kv.PutOptions) {
				ctx, lost := testkit.Context(t), answer{subject: "$KV.b.k", forward: stored}

				s.proxy.then(lost)
				v, err := s.updateK(t, at, o)
				s.wantStoredAt(t, v, err, "k", "new")

				s.proxy.then(lost)
				v, err = s.writer.Delete(ctx, "k", kv.DeleteOptions{At: v, Fence: o.Fence})
				s.wantStoredAt(t, v, err, "k", "")

				s.proxy.then(lost)
				v, err = s.writer.Create(ctx, "k", []byte("again"), o)
				s.wantStoredAt(t, v, err, "k", "again")
				s.wantHistory(t, "k", "old", "new", "", "again")
			})
		}

		run("a late first copy", 64, func(t *testing.T, s *split, at kv.Version, o kv.PutOptions) {
			var first nats.Msg
			s.proxy.then(answer{subject: "$KV.b.k", keep: &first})
			v, err := s.updateK(t, at, o)
			s.wantStoredAt(t, v, err, "k", "new")

			testkit.Value(s.nc.RequestMsgWithContext(testkit.Context(t), &first))
			s.wantHistory(t, "k", "old", "new")
		})

		run("a rival with the same value", 64, func(t *testing.T, s *split, at kv.Version, o kv.PutOptions) {
			s.proxy.then(answer{subject: "$KV.b.k", after: func() {
				testkit.Value(s.bucket.Update(testkit.Context(t), "k", []byte("new"), at, kv.PutOptions{}))
			}})
			_, err := s.updateK(t, at, o)
			wantErr(t, err, kv.ErrConflict)
			s.wantHistory(t, "k", "old", "new")
		})

		run("overwritten", 1, func(t *testing.T, s *split, at kv.Version, o kv.PutOptions) {
			s.proxy.then(answer{subject: "$KV.b.k", forward: true, after: func() { s.put(t, "k", "later") }})
			_, err := s.updateK(t, at, o)
			wantOnlyUnknown(t, err)
			s.wantHistory(t, "k", "later")
		})

		run("a create that is evicted", 1, func(t *testing.T, s *split, _ kv.Version, o kv.PutOptions) {
			ctx := testkit.Context(t)
			stream := testkit.Value(s.js.Stream(ctx, "KV_b"))
			s.proxy.then(answer{subject: "$KV.b.fresh", forward: true, after: func() {
				testkit.Must(t, stream.Purge(ctx))
			}})
			_, err := s.writer.Create(ctx, "fresh", []byte("new"), o)
			wantOnlyUnknown(t, err)
			s.wantHistory(t, "fresh")
		})
	}
}

func TestOneReplicaThatChangesDuringAWrite(t *testing.T) {
	onOneReplica(t, "it gains replicas", 64, func(t *testing.T, s *split, at kv.Version) {
		s.proxy.claimsReplicas.Store(new(bothFollow))
		s.proxy.then(answer{subject: "$KV.b.k", forward: true})
		v, err := s.updateK(t, at, kv.PutOptions{})
		s.wantStoredAt(t, v, err, "k", "new")
		s.wantHistory(t, "k", "old", "new")
	})

	onOneReplica(t, "it gains replicas under a fence", 64, func(t *testing.T, s *split, at kv.Version) {
		o := s.fence(t, "token")
		s.proxy.then(answer{subject: "$KV.b.k", after: func() { s.proxy.claimsReplicas.Store(new(bothFollow)) }})
		_, err := s.updateK(t, at, o)
		wantOnlyUnknown(t, err)
		s.wantHistory(t, "k", "old")
	})

	onOneReplica(t, "it gets another fence", 64, func(t *testing.T, s *split, at kv.Version) {
		o := s.fence(t, "token")
		s.proxy.then(answer{subject: "$KV.b.k", after: func() { s.fence(t, "successor") }})
		_, err := s.updateK(t, at, o)
		wantOnlyUnknown(t, err)
		s.wantHistory(t, "k", "old")
	})

	onOneReplica(t, "it loses revisions", 64, func(t *testing.T, s *split, at kv.Version) {
		rewound := editedInfo(t, s.rig, func(i *jetstream.StreamInfo) { i.State.LastSeq = 0 })
		s.proxy.then(append(slices.Repeat([]answer{rewound}, 20), lostWrite)...)
		_, err := s.updateK(t, at, kv.PutOptions{})
		wantOnlyUnknown(t, err)
		s.wantHistory(t, "k", "old")
	})

	onOneReplica(t, "its server is down", 64, func(t *testing.T, s *split, at kv.Version) {
		offline := answer{subject: "STREAM.INFO", reply: `{"error":{"code":500,"err_code":10118}}`}
		s.proxy.then(append(slices.Repeat([]answer{offline}, 10), lostWrite)...)
		v, err := s.updateK(t, at, kv.PutOptions{})
		s.wantStoredAt(t, v, err, "k", "new")
		s.wantHistory(t, "k", "old", "new")
	})
}

func TestOnOneReplicaOnlyAConditionalWriteHasAnID(t *testing.T) {
	onOneReplica(t, "put, delete and heartbeat", 1, func(t *testing.T, s *split, _ kv.Version) {
		ctx := testkit.Context(t)
		testkit.Value(s.bucket.Delete(ctx, "deleted", kv.DeleteOptions{}))
		testkit.Value(s.bucket.Bulk().Pipeline(ctx, []kv.BatchOp{{Kind: kv.BatchCreate, Key: "loaded"}}))
		beats := testkit.Value(s.bucket.Heartbeats(ctx, true))
		testkit.Value(beats.Update(ctx, "beat", nil, kv.Version{}, kv.PutOptions{}))

		for _, row := range []struct{ bucket, key string }{
			{"b", "k"}, {"b", "deleted"}, {"b", "loaded"}, {"b-owners", "beat"},
		} {
			stream := testkit.Value(s.js.Stream(ctx, "KV_"+row.bucket))
			h := testkit.Value(stream.GetLastMsgForSubject(ctx, "$KV."+row.bucket+"."+row.key)).Header
			if h.Get("Fold-Write") != "" || h.Get("Nats-Msg-Id") != "" {
				t.Errorf("%s has the headers %v, want no ID", row.key, h)
			}
		}
	})
}

func TestAnIDKeepsNoRowOutOfOneReplica(t *testing.T) {
	const header = len("NATS/1.0\r\nNats-Expected-Last-Subject-Sequence: 1\r\n\r\n")
	update := func(t *testing.T, s *split, size int, at kv.Version) (kv.Version, error) {
		return s.bucket.Update(testkit.Context(t), "k", make([]byte, size), at, kv.PutOptions{})
	}

	onOneReplica(t, "max_payload", 1, func(t *testing.T, s *split, at kv.Version) {
		_, err := update(t, s, int(s.nc.MaxPayload())-header, at)
		wantErr(t, err, nil)
	})

	onOneReplica(t, "a max value size that the writer has not read", 1, func(t *testing.T, s *split, at kv.Version) {
		s.edit(t, func(i *jetstream.StreamInfo) { i.Config.MaxMsgSize = 1000 })
		_, err := update(t, s, 1000-header, at)
		wantErr(t, err, nil)
	})

	onOneReplica(t, "a full bucket", 1, func(t *testing.T, s *split, _ kv.Version) {
		at := kv.Revision(s.put(t, "k", strings.Repeat("v", 2000)))
		s.edit(t, func(i *jetstream.StreamInfo) { i.Config.MaxBytes = int64(i.State.Bytes) })
		const headerLength = 4 // which the server stores only with a header
		at, err := update(t, s, 2000-header-headerLength, at)
		wantErr(t, err, nil)

		_, err = update(t, s, 2000, at)
		if err == nil || errors.Is(err, kv.ErrOutcomeUnknown) || !strings.Contains(err.Error(), "maximum bytes") {
			t.Errorf("a larger row: got %v, want a refusal for the bucket's size", err)
		}
	})
}

// A server stops JetStream before it closes its connections.
func TestAReadWaitsForTheJetStreamOfItsServer(t *testing.T) {
	onOneReplica(t, "no responders", 1, func(t *testing.T, s *split, _ kv.Version) {
		s.proxy.close(t)
		ctx, result := testkit.Context(t), make(chan error, 1)
		go func() {
			_, err := s.writer.Entry(ctx, "k")
			result <- err
		}()

		time.Sleep(5 * time.Second) // virtual time
		s.proxy = newProxyOn(t, s.rig, s.nc)
		wantErr(t, <-result, nil)
	})

	onOneReplica(t, "offline in a cluster", 1, func(t *testing.T, s *split, _ kv.Version) {
		offline := answer{subject: "MSG.GET", reply: `{"error":{"code":500,"err_code":10118}}`}
		var shared atomic.Int64
		info := answer{subject: "STREAM.INFO", reply: offline.reply, before: func() { shared.Add(1) }}
		s.proxy.then(offline, info, info, info)

		_, err := s.writer.Entry(testkit.Context(t), "k")
		wantErr(t, err, nil)
		if got := shared.Load(); got != 3 {
			t.Errorf("the read waited for %d reads of the settings, which a backlog shares; want 3", got)
		}
	})
}

func TestAWriteWaitsBehindAProxy(t *testing.T) {
	t.Parallel()
	relay := natstest.NewRelay(t, natstest.New(t).Addr())
	r := rigOn(t, natskv.ConnectOptions{URL: relay.URL()}, natskv.BucketConfig{Timeout: testkit.Patience})
	testkit.Value(r.bucket.Put(testkit.Context(t), "old", nil, kv.PutOptions{}))
	relay.Set(natstest.Refusing)
	testkit.Eventually(t, "the client reconnects", r.nc.IsReconnecting)

	ctx, results := testkit.Context(t), make(chan error, 3)
	go func() { // as fold apply does after its question
		_, err := r.bucket.Info(bucket.ShortLived(ctx))
		results <- err
	}()
	go func() { // as Mutate and the fence begin
		_, err := r.bucket.Entry(ctx, "old")
		results <- err
	}()
	go func() {
		_, err := r.bucket.Create(ctx, "k", nil, kv.PutOptions{})
		results <- err
	}()

	// The pauses between so many handshakes add up to over a second, for which a watch waits for its connection.
	handshakes := relay.Accepted() + 10
	testkit.Eventually(t, "more handshakes fail", func() bool { return relay.Accepted() >= handshakes })
	relay.Set(natstest.Carrying)
	for range cap(results) {
		wantErr(t, <-results, nil)
	}
}

func TestAWriteThatWaitsNamesARefusedLogin(t *testing.T) {
	t.Parallel()
	server := natstest.New(t, natstest.Options{Token: "right"})
	var lapsed atomic.Bool
	token := nats.TokenHandler(func() string {
		if lapsed.Load() {
			return "lapsed"
		}
		return "right"
	})
	r := rigOn(t, natskv.ConnectOptions{URL: server.URL(), Extra: []nats.Option{token}}, natskv.BucketConfig{})

	lapsed.Store(true)
	testkit.Must(t, server.DropClients())
	testkit.Eventually(t, "the login is refused", func() bool { return natsdial.LoginRefused(r.nc) })

	// Real time: the login stays refused, so the error is the same whenever the deadline comes.
	_, read := r.bucket.Entry(testkit.Within(t, time.Second), "k")
	// Real time: as for the read.
	_, write := r.bucket.Create(testkit.Within(t, time.Second), "k", nil, kv.PutOptions{})
	for _, err := range []error{read, write} {
		namesLogin := strings.Contains(strings.ToLower(fmt.Sprint(err)), "authorization violation")
		if !namesLogin || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Errorf("got %v, want a deadline that names the refused login", err)
		}
	}
}
