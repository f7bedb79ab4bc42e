package nodes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

const hubPrefix = "$JS.hub.API"

// virtualHub is the bucket "hub" on virtual time. Its mirrors are on the same server, but they and their nodes reach it
// only through the requests that it forwards from hubPrefix.
type virtualHub struct {
	t      *testing.T
	ctx    context.Context
	server *natstest.Server
	js     jetstream.JetStream
	limits jetstream.StreamConfig // of the hub and its mirrors
	// infos counts the forwarded requests for stream info.
	infos atomic.Int32
}

// newVirtualHub forwards the subjects under hubPrefix that match one of exported.
func newVirtualHub(t *testing.T, limits jetstream.StreamConfig, exported ...string) *virtualHub {
	h := &virtualHub{t: t, ctx: testkit.Within(t, 24*time.Hour), server: natstest.New(t), limits: limits}
	nc := h.connect(h.server.Route())
	h.js = testkit.Value(jetstream.New(nc))
	h.limits.MaxMsgsPerSubject = 1

	config := h.limits
	config.Name = "KV_hub"
	config.Subjects = []string{"$KV.hub.>"}
	testkit.Value(h.js.CreateStream(h.ctx, config))

	for _, subject := range exported {
		testkit.Value(nc.Subscribe(hubPrefix+"."+subject, h.forward))
	}
	testkit.Must(t, nc.Flush())
	return h
}

func (h *virtualHub) connect(route nats.Option) *nats.Conn {
	nc := testkit.Value(natstest.Connect(h.server.URL(), route))
	h.t.Cleanup(nc.Close)
	return nc
}

func (h *virtualHub) forward(m *nats.Msg) {
	subject := strings.TrimPrefix(m.Subject, hubPrefix+".")
	if strings.HasPrefix(subject, "STREAM.INFO.") {
		h.infos.Add(1)
	}
	if !strings.HasPrefix(subject, "$KV.") {
		subject = "$JS.API." + subject
	}

	// It fails only once the test has closed the connection.
	_ = h.js.Conn().PublishMsg(&nats.Msg{Subject: subject, Reply: m.Reply, Header: m.Header, Data: m.Data})
}

// mirror creates a bucket that mirrors another. filter may be empty.
func (h *virtualHub) mirror(name, origin, filter string) {
	config := h.limits
	config.Name = "KV_" + name
	config.Mirror = &jetstream.StreamSource{
		Name:          "KV_" + origin,
		FilterSubject: filter,
		External:      &jetstream.ExternalStream{APIPrefix: hubPrefix},
	}
	testkit.Value(h.js.CreateStream(h.ctx, config))
	h.pass(5 * time.Second)
}

func (h *virtualHub) pass(d time.Duration) {
	time.Sleep(d) // Real time: none passes, since the hub is virtual.
}

func (h *virtualHub) put(tenant, host string) {
	value := testkit.Value(proto.Marshal(&naturalv1.Site{Tenant: tenant, Host: host}))
	testkit.Value(h.js.Publish(h.ctx, "$KV.hub.site."+tenant+"."+host, value))
}

// keepBusy writes rows of another tenant at an interval, until the test ends.
func (h *virtualHub) keepBusy(every time.Duration) {
	ctx, cancel := context.WithCancel(h.ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i := 0; ctx.Err() == nil; i++ {
			h.put("other", fmt.Sprint("h", i%100))
			h.pass(every)
		}
	}()

	h.t.Cleanup(func() {
		cancel()
		<-done
	})
}

// open starts a node on the bucket "test".
func (h *virtualHub) open(route nats.Option, dir string, opts ...fold.Option) *nodetest.DB {
	opts = append(opts, nodetest.Log(h.t), nodetest.NoBallast, func(c *fold.Config) { c.HTTP.NoSocket = true })
	opts = append(opts, fold.KeepEvictedRows())
	db := testkit.Value(fold.Open(testkit.Context(h.t), h.connect(route), dir, naturalv1fold.Test, opts...))
	h.t.Cleanup(func() { testkit.Must(h.t, db.Close()) })
	return db
}

// mutateKept changes the row of the tenant acme and the host "kept", which must exist.
func (h *virtualHub) mutateKept(db *nodetest.DB) error {
	change := func(row *naturalv1.Site, exists bool) (*naturalv1.Site, error) {
		if !exists {
			return nil, errors.New("the row is absent")
		}
		return row, nil
	}

	key := naturalv1fold.SiteKey{Tenant: "acme", Host: "kept"}
	_, err := db.Tables.Site.Mutate(testkit.Within(h.t, 20*time.Second), key, change)
	return err
}

func TestScopedNodeOfAHealthyMirrorDoesNotAskTheHub(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		h := newVirtualHub(t, jetstream.StreamConfig{MaxBytes: 10 << 20, Discard: jetstream.DiscardOld}, ">")
		h.put("acme", "first")
		h.mirror("test", "hub", "")
		db := h.open(h.server.Route(), t.TempDir(), fold.Scope("site.acme."))
		h.keepBusy(100 * time.Millisecond)
		h.pass(10 * time.Second)

		const updates = 10
		h.infos.Store(0)
		for i := range updates {
			h.pass(4330 * time.Millisecond)
			h.put("acme", fmt.Sprint("h", i))
		}
		h.pass(time.Second)

		const comparisons = 2 // a node compares the mirror with its origin about once a minute
		if got := h.infos.Load(); got > comparisons {
			t.Errorf("the node has asked the hub %d times, want at most %d", got, comparisons)
		}
		if got := testkit.Value(nodetest.ScanSites(t, db)); got != updates+1 {
			t.Errorf("the node has %d rows, want %d", got, updates+1)
		}
	})
}

func TestMutateOfAKeptRowOnAMirrorOfAFilteredMirror(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		h := newVirtualHub(t, jetstream.StreamConfig{MaxAge: time.Minute}, ">")
		h.mirror("region", "hub", "$KV.hub.site.acme.>")
		h.mirror("test", "region", "")
		db := h.open(h.server.Route(), t.TempDir(), fold.Artifacts())

		h.put("acme", "kept")
		h.put("other", "filtered")
		h.pass(2 * time.Minute)

		if err := h.mutateKept(db); err != nil {
			t.Errorf("Mutate returns %v, want nil", err)
		}
	})
}

func TestMutateOfAKeptRowWaitsForAMirrorThatLags(t *testing.T) {
	for name, c := range map[string]struct {
		lagsFor time.Duration
		want    error
	}{
		"for a moment": {300 * time.Millisecond, nil},
		"for good":     {time.Hour, fold.ErrNotWritten},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				// The site can write to the hub and copy it, but can't read its state.
				h := newVirtualHub(t, jetstream.StreamConfig{MaxAge: time.Minute}, "CONSUMER.>", "$KV.>")
				h.put("acme", "kept")
				h.mirror("test", "hub", "")

				var lagsUntil atomic.Int64
				addLag := func(p []byte) {
					if time.Now().UnixNano() < lagsUntil.Load() {
						copy(p, bytes.ReplaceAll(p, []byte(`"lag":0`), []byte(`"lag":7`)))
					}
				}
				db := h.open(h.server.Tap(nil, addLag), t.TempDir(), fold.Artifacts())
				h.pass(2 * time.Minute)
				h.keepBusy(50 * time.Millisecond)
				testkit.Value(db.Tables.Site.Put(h.ctx, nodetest.Shop))

				lagsUntil.Store(time.Now().Add(c.lagsFor).UnixNano())
				if err := h.mutateKept(db); !errors.Is(err, c.want) {
					t.Errorf("Mutate returns %v, want %v", err, c.want)
				}
			})
		})
	}
}

func TestScopedRestartSearchesNoOtherScope(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		h := newVirtualHub(t, jetstream.StreamConfig{}, ">")
		h.put("acme", "first")
		h.mirror("test", "hub", "")
		dir, scope := t.TempDir(), fold.Scope("site.acme.")
		db := h.open(h.server.Route(), dir, scope)

		// These are too few for the node to save its watermark before it closes.
		for i := range 3 {
			h.pass(time.Second)
			testkit.Value(h.js.Publish(h.ctx, fmt.Sprint("$KV.hub.filler.", i), make([]byte, 300_000)))
		}
		h.pass(20 * time.Second)
		testkit.Must(t, db.Close())
		h.put("acme", "second")
		h.pass(time.Second)

		var searches atomic.Int32
		count := func(c net.Conn, p []byte) (int, error) {
			searches.Add(int32(bytes.Count(p, []byte(`"next_by_subj":"$KV.hub.site.acme.`))))
			return c.Write(p)
		}
		db = h.open(h.server.Tap(count, nil), dir, scope)
		h.pass(time.Second)

		if rows := testkit.Value(nodetest.ScanSites(t, db)); rows != 2 || searches.Load() != 0 {
			t.Errorf("got %d rows and %d searches, want 2 and none", rows, searches.Load())
		}
	})
}
