package kvwatch

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/runtime/kv"
)

// wantBehind takes the next delivery, and checks whether it is marked as following a cut.
func wantBehind(t *testing.T, w *watch, rev uint64, behind bool) {
	t.Helper()
	d, err := next(t, w)
	if err != nil || d.Frontier != rev || d.Behind != behind {
		t.Errorf("frontier %d, behind %t, %v; want %d, %t", d.Frontier, d.Behind, err, rev, behind)
	}
	if behind && d.KeptUp {
		t.Errorf("the delivery up to %d follows a cut, but is marked as having kept up", rev)
	}
}

// TestADeliveryAfterACutIsMarked: while the server had no request from the watch, a message may have come and gone unseen. The next
// delivery is marked as behind, and later ones are not.
func TestADeliveryAfterACutIsMarked(t *testing.T) {
	t.Run("a connection that was lost", func(t *testing.T) {
		w := idleWatch(kv.AllKeys())
		w.onMessage(delivery(5, 1, 0))
		wantBehind(t, w, 5, false)
		w.onConnection(nats.CONNECTED)
		w.onMessage(delivery(6, 2, 0))
		wantBehind(t, w, 6, true)
		w.onMessage(delivery(7, 3, 0))
		wantBehind(t, w, 7, false)
	})
	t.Run("a slow reader", func(t *testing.T) {
		w := idleWatch(kv.AllKeys())
		w.onMessage(delivery(5, 1, 1))
		w.in.paused = true
		wantBehind(t, w, 5, false) // and all that was asked for has come
		w.onMessage(delivery(9, 2, 0))
		wantBehind(t, w, 9, true)
		w.onMessage(delivery(10, 3, 0))
		wantBehind(t, w, 10, false)
	})
}

// TestAFrontierAfterACutIsMarked: so is a frontier without a delivery. It ends the cut only if the head was read after the cut.
func TestAFrontierAfterACutIsMarked(t *testing.T) {
	for name, c := range map[string]struct {
		read time.Duration // after the cut
		next bool          // what comes then is behind
	}{"read since": {time.Second, false}, "read before": {-time.Second, true}} {
		t.Run(name, func(t *testing.T) {
			w := idleWatch(kv.AllKeys())
			w.onMessage(delivery(5, 1, 0))
			wantBehind(t, w, 5, false)
			w.in.cutAt = time.Now()
			w.in.probed = &probeResult{head: 9, Scanned: 9, Delivered: 1, at: w.in.cutAt.Add(c.read)}
			wantBehind(t, w, 9, true)
			w.onMessage(delivery(10, 2, 0))
			wantBehind(t, w, 10, c.next)
		})
	}
}

// TestAProbeWaitsForTheDeliveriesThatItCounts: the head that it read becomes a frontier only after they are delivered.
func TestAProbeWaitsForTheDeliveriesThatItCounts(t *testing.T) {
	w := idleWatch(kv.AllKeys())
	w.onMessage(delivery(5, 1, 0))
	w.in.probed = &probeResult{head: 9, Scanned: 9, Delivered: 2, at: time.Now()}
	wantBehind(t, w, 5, false)
	if d, ok, err := w.take(t.Context(), kv.Delivery{}, 100, 1<<20); ok || err != nil {
		t.Errorf("with a delivery on its way: frontier %d, %v", d.Frontier, err)
	}
	w.onMessage(delivery(7, 2, 0))
	wantBehind(t, w, 9, false)
}
