package natskv_test

import (
	"context"
	"encoding/json"
	"strconv"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
)

// These tests show why a fence needs each of its parts: simpler designs fail against real servers.

const fenceSubjects = "$KV.b._fold.fence."

// fenceRig sends the messages of fences and of fenced writes one by one, on one connection and without a pause.
type fenceRig struct {
	t      *testing.T
	ctx    context.Context
	nc     *nats.Conn
	bucket *natskv.Bucket
	inbox  *nats.Subscription
	record uint64 // the revision of the current record
	id     int
}

func newFenceRig(t *testing.T, nc *nats.Conn, cfg natskv.BucketConfig) *fenceRig {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	r := &fenceRig{t: t, ctx: ctx, nc: nc}
	if r.bucket, err = natskv.Open(ctx, js, "b", cfg); err != nil {
		t.Fatal(err)
	}
	if r.inbox, err = nc.SubscribeSync(nats.NewInbox() + ".*"); err != nil {
		t.Fatal(err)
	}
	r.install()
	return r
}

func (r *fenceRig) install() {
	r.t.Helper()
	last, err := r.bucket.InstallFence(r.ctx, "a")
	if err != nil {
		r.t.Fatal(err)
	}
	r.record = last.Seq() - (protocol.FenceKeys - 1)
}

func (r *fenceRig) send(m *nats.Msg) {
	r.t.Helper()
	if err := r.nc.PublishMsg(m); err != nil {
		r.t.Fatal(err)
	}
}

// write sends a write that asks for a revision of a subject.
func (r *fenceRig) write(subject string, expect uint64) {
	r.t.Helper()
	m := nats.NewMsg("$KV.b.row")
	m.Reply = r.inbox.Subject[:len(r.inbox.Subject)-1] + "write"
	m.Header["Nats-Expected-Last-Subject-Sequence"] = []string{strconv.FormatUint(expect, 10)}
	m.Header["Nats-Expected-Last-Subject-Sequence-Subject"] = []string{subject}
	r.send(m)
}

// fence sends a Fence's batch. A conditional one requires the record that was read to be the newest.
func (r *fenceRig) fence(conditional bool) {
	r.t.Helper()
	value, err := kv.FenceValue("b")
	if err != nil {
		r.t.Fatal(err)
	}
	r.id++
	for i := range protocol.FenceKeys {
		m := nats.NewMsg(fenceSubjects + strconv.Itoa(i))
		m.Data = value
		m.Header["Nats-Batch-Id"] = []string{"x" + strconv.Itoa(r.id)}
		m.Header["Nats-Batch-Sequence"] = []string{strconv.Itoa(i + 1)}
		if conditional {
			m.Header["Nats-Expected-Last-Subject-Sequence"] = []string{strconv.FormatUint(r.record+uint64(i), 10)}
		}
		if i == protocol.FenceKeys-1 {
			m.Header["Nats-Batch-Commit"] = []string{"1"}
			m.Reply = r.inbox.Subject[:len(r.inbox.Subject)-1] + "fence"
		}
		r.send(m)
	}
}

// answers returns the revisions of n answers by request, with 0 for a refusal.
func (r *fenceRig) answers(n int) map[string]uint64 {
	r.t.Helper()
	out := map[string]uint64{}
	for range n {
		m, err := r.inbox.NextMsgWithContext(r.ctx)
		if err != nil {
			r.t.Fatal(err)
		}
		var ack struct {
			Error *natskv.APIError `json:"error"`
			Seq   uint64           `json:"seq"`
		}
		if err := json.Unmarshal(m.Data, &ack); err != nil {
			r.t.Fatalf("%q: %v", m.Data, err)
		}
		what := m.Subject[len(r.inbox.Subject)-1:]
		if ack.Error == nil {
			out[what] = ack.Seq
		} else if _, ok := out[what]; !ok {
			out[what] = 0
		}
	}
	return out
}

// TestConditionalFence: a Fence that is conditional on the record that it read loses to one that came in between, although the
// newest should win.
func TestConditionalFence(t *testing.T) {
	for _, conditional := range []bool{false, true} {
		nc, err := natstest.New(t).Connect()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		r := newFenceRig(t, nc, natskv.BucketConfig{Storage: jetstream.MemoryStorage})
		read := r.record
		r.install()
		r.record = read
		r.fence(conditional)
		if stands := r.answers(1)["fence"] != 0; stands == conditional {
			t.Errorf("conditional %v: the newest fence is installed: %v", conditional, stands)
		}
	}
}

// TestFenceExpectsNothing: if a writer that has seen no record required that there is none, a bucket that has lost its record
// would admit it.
func TestFenceExpectsNothing(t *testing.T) {
	nc, err := natstest.New(t).Connect()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	r := newFenceRig(t, nc, natskv.BucketConfig{Storage: jetstream.MemoryStorage})
	stored := func(expect uint64) bool {
		r.write(fenceSubjects+"0", expect)
		return r.answers(1)["write"] != 0
	}
	if !stored(r.record) || stored(0) {
		t.Fatal("the record is current")
	}
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	s, err := js.Stream(r.ctx, "KV_b")
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Purge(r.ctx, jetstream.WithPurgeSubject(fenceSubjects+">")); err != nil {
		t.Fatal(err)
	}
	if !stored(0) {
		t.Error("a log without a record refuses who asks for none: is 0 safe now?")
	}
	if stored(r.record) {
		t.Error("a log without a record lets in who asks for one")
	}
	if _, err := r.bucket.Put(r.ctx, "row", nil, kv.PutOptions{Fence: r.record}); err == nil || last(t, r.bucket) == 0 {
		t.Errorf("a write that asks for a record that is gone: %v", err)
	}
}
