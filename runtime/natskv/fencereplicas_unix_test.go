//go:build unix

package natskv_test

import (
	"errors"
	"strconv"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
)

// TestFenceOfReplicas shows what the leader does with messages that meet while they are proposed and not yet stored.
func TestFenceOfReplicas(t *testing.T) {
	t.Parallel()
	leader, followers := replicatedOn(t, natstest.Newest)
	r := newFenceRig(t, jetStreamOf(t, natskv.ConnectOptions{URL: leader.URL()}).Conn(), natskv.BucketConfig{})
	// together freezes the followers until the leader has checked all that send sends, so none of it is stored before.
	together := func(send func()) {
		r.install()
		_, err := r.bucket.Put(r.ctx, "settled", nil, kv.PutOptions{}) // after this the record is no longer in flight
		wantErr(t, errors.Join(err, followers[0].Pause(), followers[1].Pause()), nil)
		send()
		// The leader checks messages in order, and refuses this one without its followers.
		_, err = r.nc.RequestMsgWithContext(r.ctx, &nats.Msg{Subject: "$KV.b.end", Header: nats.Header{"Nats-Expected-Stream": {"another"}}})
		wantErr(t, errors.Join(err, followers[0].Resume(), followers[1].Resume()), nil)
	}
	const keys = protocol.FenceKeys
	writeInTurn := func() {
		for n := range uint64(keys) {
			key, expect := protocol.FenceCheck(r.record, n)
			r.write(fenceSubjects+strconv.Itoa(key), expect)
		}
	}

	together(func() { r.fence(false); r.write(fenceSubjects+"*", r.record+keys-1) })
	if got := r.answers(2); got["fence"] == 0 || got["write"] < got["fence"] {
		t.Errorf("a wildcard check no longer lets a write pass behind a fence: %v", got)
	}
	together(func() { r.fence(false); writeInTurn() })
	if got := r.answers(keys + 1); got["fence"] == 0 || got["write"] != 0 {
		t.Errorf("want the fence stored and every write behind it refused: %v", got)
	}
	together(func() { r.write(fenceSubjects+"0", r.record); r.write(fenceSubjects+"0", r.record) })
	if n := r.stored(2); n != 1 {
		t.Errorf("%d of two writes that check the same key were stored, want one", n)
	}
	together(writeInTurn)
	if n := r.stored(keys); n != keys {
		t.Errorf("%d of %d writes that take the keys in turn were stored", n, keys)
	}
	for _, conditional := range []bool{true, false} {
		together(func() { writeInTurn(); r.fence(conditional) })
		if refused := r.answers(keys + 1)["fence"] == 0; refused != conditional {
			t.Errorf("fence behind writes in flight: conditional %v, refused %v", conditional, refused)
		}
	}
}

// stored reads the answers to n writes and counts those that were stored.
func (r *fenceRig) stored(n int) (stored int) {
	r.t.Helper()
	for range n {
		if r.answers(1)["write"] != 0 {
			stored++
		}
	}
	return stored
}
