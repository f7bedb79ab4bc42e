package jslog

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

const (
	hubConfig = `jetstream { domain: hub }, leafnodes { listen: "127.0.0.1:-1" }, http: "127.0.0.1:-1"`
	// leafPayload is the max_payload of the leaf node. The hub has the default of 1 MiB.
	leafPayload = 128 << 10
)

var eventsAddr = nova.Addr{Namespace: "demo", Stream: "events"}

func clientOf(t *testing.T, dial func(...nats.Option) (*nats.Conn, error)) *Client {
	nc := connect(t, dial)
	js, err := jetstream.NewWithDomain(nc, "hub")
	testkit.Must(t, err)
	return NewClient(nc, js, testkit.Patience)
}

// leafOf returns a client on a new leaf node of hub. The test fails if the link closes.
func leafOf(t *testing.T, hub *natstest.Process, tune ...func(*server.Options)) *Client {
	reply, err := http.Get("http://" + hub.MonitorAddr() + "/varz")
	testkit.Must(t, err)
	defer func() { _ = reply.Body.Close() }()
	var varz struct{ Leaf struct{ Port int } }
	testkit.Must(t, json.NewDecoder(reply.Body).Decode(&varz))
	leaf := natstest.New(t, natstest.Options{Domain: "site", MaxPayload: leafPayload, Tune: func(o *server.Options) {
		urls := server.RoutesFromStr(fmt.Sprint("nats://127.0.0.1:", varz.Leaf.Port))
		o.ServerName = "site"
		o.LeafNode.Remotes = []*server.RemoteLeafOpts{{URLs: urls, FirstInfoTimeout: testkit.Patience}}
		o.LeafNode.ReconnectInterval = time.Hour // so a closed link stays closed
		for _, f := range tune {
			f(o)
		}
	}})
	testkit.Eventually(t, "the link is up", func() bool { return natstest.Raw(leaf).NumLeafNodes() == 1 })
	t.Cleanup(func() {
		if natstest.Raw(leaf).NumLeafNodes() == 0 {
			t.Error("the leaf node's link was closed")
		}
	})
	return clientOf(t, leaf.Connect)
}

// store writes a message of size bytes, including any headers, to the subject of frames.
func store(ctx context.Context, t *testing.T, l *Log, size int, headers bool) Stored {
	t.Helper()
	m := &nats.Msg{Subject: l.record}
	if headers {
		m.Header = nats.Header{hdrStream: {l.name}}
		size -= int(headerBytes(m.Header))
	}
	m.Data = bytes.Repeat([]byte{'x'}, size)
	seq, err := l.publish(ctx, m)
	testkit.Must(t, err)
	s, err := l.From(ctx, seq)
	testkit.Must(t, err)
	return s
}

func TestServersBehindALeafNode(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Run("single", func(t *testing.T) { readBehindALeafNode(t, natstest.NewProcess(t, v, hubConfig), 1) })
		t.Run("cluster", func(t *testing.T) { readBehindALeafNode(t, natstest.NewProcesses(t, v, 3, hubConfig)[0], 3) })
	})
}

func readBehindALeafNode(t *testing.T, hub *natstest.Process, replicas int) {
	ctx := testkit.Context(t)
	direct := clientOf(t, hub.Connect)
	near, err := direct.Create(ctx, eventsAddr, Config{Replicas: replicas, Memory: true})
	testkit.Must(t, err)
	far, err := leafOf(t, hub).Open(ctx, eventsAddr)
	testkit.Must(t, err)
	same := func(what string, want, got Stored, err error) {
		t.Helper()
		if err != nil || got.Mark() != want.Mark() || !bytes.Equal(got.Payload, want.Payload) {
			t.Fatalf("%s: got %v with %d bytes, %v; want %v with %d bytes",
				what, got.Mark(), len(got.Payload), err, want.Mark(), len(want.Payload))
		}
	}

	var stored []Stored
	for i, size := range []int{100, leafPayload, leafPayload, 100, leafPayload - headerRoom, 100} {
		want := store(ctx, t, near, size, i%2 == 0)
		stored = append(stored, want)
		_, err := far.TakeOver(ctx, "one") // so the last message is not a frame
		testkit.Must(t, err)
		got, err := far.Last(ctx)
		same("Last", want, got, err)
		got, err = far.From(ctx, want.Seq+1)
		same("From beyond the last frame", Stored{}, got, err)
	}
	frames, err := far.Frames(ctx, stored[0].Seq)
	testkit.Must(t, err)
	for i, want := range stored {
		got, err := frames.Next(ctx)
		same("Next", want, got, err)
		if i > 0 {
			got, err = far.From(ctx, stored[i-1].Seq+1)
			same("From", want, got, err)
		}
	}

	frames.Close()
	stored = nil
	for i := range 40 { // a backlog, which is requested in several parts at once
		stored = append(stored, store(ctx, t, near, leafPayload/(1+i%13), false))
	}
	frames, err = far.Frames(ctx, stored[0].Seq)
	testkit.Must(t, err)
	for _, want := range stored {
		got, err := frames.Next(ctx)
		same("Next in a backlog", want, got, err)
	}

	large := store(ctx, t, near, leafPayload+1, true)
	_, lastErr := far.Last(ctx)
	_, fromErr := far.From(ctx, large.Seq)
	_, nextErr := frames.Next(ctx)
	for call, err := range map[string]error{"Last": lastErr, "From": fromErr, "Next": nextErr} {
		if setup, ok := errors.AsType[*SetupError](err); !ok || !strings.Contains(setup.Remedy, "max_payload") {
			t.Errorf("%s of a frame above the leaf node's limit: got %v; want a hint about max_payload", call, err)
		}
	}

	sent := direct.nc.Stats().OutMsgs
	got, err := near.Last(ctx)
	same("Last at the hub", large, got, err)
	if sent = direct.nc.Stats().OutMsgs - sent; replicas == 1 && sent != 1 {
		t.Errorf("Last at the hub made %d requests, want 1", sent)
	}

	frames.Close()
	testkit.Eventually(t, "the consumers are gone", func() bool {
		s, err := direct.lookUp(ctx, near.name)
		return err == nil && s.CachedInfo().State.Consumers == 0
	})

	testkit.Must(t, direct.Delete(ctx, eventsAddr))
	testkit.Eventually(t, "the deleted stream is not found", func() bool {
		_, err := far.Last(ctx)
		return errors.Is(err, ErrNotFound)
	})
}

func TestListBehindALeafNode(t *testing.T) {
	const streams = 120 // whose page exceeds leafPayload
	ctx := testkit.Context(t)
	hub := natstest.NewProcess(t, natstest.Newest, hubConfig)
	direct := clientOf(t, hub.Connect)
	for i := range streams {
		a := nova.Addr{Namespace: strings.Repeat("n", 64), Stream: fmt.Sprintf("%064d", i)}
		_, err := direct.Create(ctx, a, Config{Memory: true})
		testkit.Must(t, err)
	}
	page, err := direct.nc.RequestWithContext(ctx, direct.prefix+"STREAM.LIST", nil)
	testkit.Must(t, err)
	if n := len(page.Data); n <= leafPayload || n/streams*256 > listPageBytes/2 {
		t.Errorf("%d streams take %d bytes; want over %d, and room in listPageBytes", streams, n, leafPayload)
	}
	if all, err := leafOf(t, hub).List(ctx, ""); err != nil || len(all) != streams {
		t.Errorf("got %d streams, %v; want %d", len(all), err, streams)
	}
}

// Each step of a remote read of a large frame asks for a consumer. If one fails, the log must not pass for empty.
func TestAFailedRemoteReadIsNoEmptyLog(t *testing.T) {
	const (
		noLeader = `{"error":{"code":503,"err_code":10008}}`
		none     = `{"num_pending":0}`
		ended    = `{"num_pending":1}` // and its delivery is no frame
	)
	r := newReadable(t)
	store(r.ctx, t, r.log, r.log.MaxMessage(), false)
	r.log.prefix = "proxy."
	for name, replies := range map[string][]string{ // "" is the server's own
		"a refusal": {noLeader}, "a consumer that ends": {ended}, "a frame that is not found again": {"", none},
	} {
		sub := testkit.Value(r.nc.Subscribe("proxy.CONSUMER.CREATE.>", func(m *nats.Msg) {
			reply := replies[0]
			replies = replies[1:]
			switch reply {
			case "":
				_ = r.nc.PublishRequest("$JS.API."+strings.TrimPrefix(m.Subject, "proxy."), m.Reply, m.Data)
				return
			case ended:
				var request struct{ Config jetstream.ConsumerConfig }
				_ = json.Unmarshal(m.Data, &request)
				_ = r.nc.Publish(request.Config.DeliverSubject, nil)
			}
			_ = m.Respond([]byte(reply))
		}))
		if s, err := r.log.remoteFrame(r.ctx, 0, wholeFrame); !Temporary(err) {
			t.Errorf("%s: got log sequence %d, %v; want a temporary error", name, s.Seq, err)
		}
		testkit.Must(t, sub.Unsubscribe())
	}
}

func TestNothingPendingIsNoEmptyLog(t *testing.T) {
	r := newReadable(t)
	want := store(r.ctx, t, r.log, 100, false)
	r.log.prefix = "proxy."
	testkit.Value(r.nc.Subscribe("proxy.CONSUMER.CREATE.>", func(m *nats.Msg) {
		_ = m.Respond([]byte(`{"num_pending":0}`))
	}))
	for _, seq := range []uint64{0, want.Seq} {
		for _, need := range []detail{wholeFrame, markOnly} {
			if got, err := r.log.remoteFrame(r.ctx, seq, need); err != nil || got.Mark() != want.Mark() {
				t.Errorf("from log sequence %d: got %v, %v; want %v", seq, got.Mark(), err, want.Mark())
			}
		}
	}
}

func TestALeafNodeWithRoomReadsAFrameInOneRequest(t *testing.T) {
	ctx := testkit.Context(t)
	hub := natstest.NewProcess(t, natstest.Newest, hubConfig+", max_payload: 8MB")
	near := testkit.Value(clientOf(t, hub.Connect).Create(ctx, eventsAddr, Config{Memory: true}))
	want := store(ctx, t, near, largestMessage, true)
	far := testkit.Value(leafOf(t, hub, func(o *server.Options) { o.MaxPayload = 2 << 20 }).Open(ctx, eventsAddr))
	sent := far.nc.Stats().OutMsgs
	got, err := far.Last(ctx)
	if sent = far.nc.Stats().OutMsgs - sent; err != nil || got.Mark() != want.Mark() || sent != 1 {
		t.Errorf("got %v, %v after %d requests; want %v after 1", got.Mark(), err, sent, want.Mark())
	}
}

func TestServersWithTheSameNameAreNotLocal(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		for _, jetStream := range []bool{true, false} {
			ctx := testkit.Context(t)
			hub := natstest.NewProcess(t, v, hubConfig)
			near := testkit.Value(clientOf(t, hub.Connect).Create(ctx, eventsAddr, Config{Memory: true}))
			site := leafOf(t, hub, func(o *server.Options) {
				o.ServerName = near.nc.ConnectedServerName()
				if !jetStream {
					o.JetStream, o.JetStreamDomain = false, ""
				}
			})
			info := testkit.Value(site.lookUp(ctx, near.name)).CachedInfo()
			if atHub, atSite := jsapi.Local(near.nc, info), jsapi.Local(site.nc, info); !atHub || atSite {
				t.Fatalf("the hub's stream is local at the hub: %v, at the site: %v; want true, false", atHub, atSite)
			}
			if !jetStream {
				continue
			}
			own := testkit.Value(jetstream.New(site.nc))
			s := testkit.Value(own.CreateStream(ctx, jetstream.StreamConfig{Name: "own"}))
			if info = testkit.Value(s.Info(ctx)); !jsapi.Local(site.nc, info) {
				t.Errorf("the site's own stream, in %+v, is not local; want local", info.Cluster)
			}
			info.Domain = "other"
			if jsapi.Local(site.nc, info) {
				t.Error("a stream of a cluster with the same name in another domain is local; want remote")
			}
		}
	})
}

func TestALargeFrameDirectlyAfterAnother(t *testing.T) {
	r := newReadable(t)
	f := r.frames()
	for range 2 {
		want := store(r.ctx, t, r.log, r.log.MaxMessage(), false)
		if got, ok, err := f.large(r.ctx); !ok || err != nil || got.Mark() != want.Mark() {
			t.Fatalf("got %v, %v, %v; want %v", got.Mark(), ok, err, want.Mark())
		}
	}
}

func TestALargeFrameThatIsGone(t *testing.T) {
	r := newReadable(t)
	f := r.frames()
	r.write(1)
	r.read(f, 0, 1)
	if s, ok, err := f.large(r.ctx); ok || err != nil {
		t.Fatalf("got log sequence %d, %v, %v; want no frame and no error", s.Seq, ok, err)
	}
	r.write(1)
	r.read(f, 1, 2)

	testkit.Must(t, r.log.stream.Purge(r.ctx))
	r.write(1)
	if s, _, err := f.large(r.ctx); !errors.Is(err, ErrFrameGone) {
		t.Errorf("after a purge: got log sequence %d, %v; want ErrFrameGone", s.Seq, err)
	}
}

// lateStream is a stream whose next read of a message times out.
type lateStream struct {
	jetstream.Stream
	timedOut bool
}

func (s *lateStream) GetMsg(
	ctx context.Context, seq uint64, o ...jetstream.GetMsgOpt,
) (*jetstream.RawStreamMsg, error) {
	if !s.timedOut {
		s.timedOut = true
		return nil, nats.ErrTimeout
	}
	return s.Stream.GetMsg(ctx, seq, o...)
}

func TestAReaderContinuesAfterALargeFrameTimesOut(t *testing.T) {
	r := newReadable(t)
	f := r.frames()
	r.write(1)
	r.log.stream, r.log.retryFor = &lateStream{Stream: r.log.stream}, 0
	if s, ok, err := f.large(r.ctx); ok || err != nil {
		t.Fatalf("got log sequence %d, %v, %v; want no frame and no error", s.Seq, ok, err)
	}
	r.read(f, 0, 1)
}
