package fleet

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// tappedFleet opens the fleet on a connection that counts its reads of the bucket's messages. edit, if not nil,
// may change what it receives.
func (w *world) tappedFleet(edit func(received []byte)) (_ *Fleet, reads *atomic.Int32) {
	reads = new(atomic.Int32)
	count := func(c net.Conn, sent []byte) (int, error) {
		reads.Add(int32(bytes.Count(sent, []byte("STREAM.MSG.GET.KV_test "))))
		return c.Write(sent)
	}

	nc := testkit.Value(natstest.Connect(w.url, w.srv.Tap(count, edit)))
	w.t.Cleanup(nc.Close)
	return w.open(testkit.Value(jetstream.New(nc))), reads
}

// The last message may be another team's, and so large that a read of it closes a leaf node's link.
func TestTheHeadNeedsNoReadOfTheLastMessage(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := strictWorld(t)
		c := newCandidate(w)
		w.node("b", nodeConfig{})
		f, reads := w.tappedFleet(nil)

		c.member.origin = f.origin
		c.wantLease(true)
		if n := reads.Swap(0); n != 0 {
			t.Errorf("a strict node has read %d messages, want none", n)
		}

		w.expectOf(f.WaitAll, nil, "1 applied")
		if n := reads.Load(); n != 0 {
			t.Errorf("WaitAll has read %d messages, want none", n)
		}
	})
}

// A replica that catches up after the last message was removed can report a later time for it.
func TestALateTimeOfARemovedHeadIsNoRewind(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		w := strictWorld(t)
		c := newCandidate(w)
		listed := w.node("b", nodeConfig{})
		last := w.put("removed", "valid")
		testkit.Must(t, c.WaitApplied(w.ctx, last))
		testkit.Must(t, listed.WaitApplied(w.ctx, last))
		stream := testkit.Value(w.js.Stream(w.ctx, "KV_test"))
		testkit.Must(t, stream.Purge(w.ctx, jetstream.WithPurgeSubject("$KV.test.route.t.removed")))

		f, reads := w.tappedFleet(func(received []byte) {
			copy(received, bytes.ReplaceAll(received, []byte(`"last_ts":"20`), []byte(`"last_ts":"21`)))
		})

		c.member.origin = f.origin
		c.wantLease(true)
		if n := reads.Swap(0); n != 1 {
			t.Errorf("a strict node has read %d messages, want 1", n)
		}

		w.expectOf(f.WaitAll, nil, "1 applied")
		if n := reads.Load(); n != 1 {
			t.Errorf("WaitAll has read %d messages, want 1", n)
		}
	})
}
