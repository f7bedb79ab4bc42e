package kvwatch

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/nats/jsclient"
)

const (
	// snapshotReply is the last token of the reply subject of a snapshot's requests.
	snapshotReply = ".snapshot"
	// snapshotHeartbeat also wakes the consumer, which pauses at each listed message that was removed meanwhile.
	snapshotHeartbeat = 5 * time.Millisecond
	// messageOverhead estimates the bytes of a delivery without its value.
	messageOverhead = 256
)

// snapshot is the first phase of a re-list of a bucket that keeps history. The server delivers from a list of each key's
// last revision. It takes an entry off that list before it looks for a request with room, and if there is none it skips
// the entry without a sign (getNextMsg in nats-server's consumer.go).
//
// So in this phase there is one request at a time, without max_bytes, and one that ends early ends the watch.
type snapshot struct {
	left     uint64 // listed messages still to come; 0 outside the phase
	end      uint64 // no listed revision is above it
	open     int    // messages that the open request has left
	size     int    // estimated bytes of a message
	window   int    // messages of the next request at most; it starts small, since the first estimate may be far off
	maxBatch int    // the most messages that one request may ask for
}

func (s *snapshot) active() bool { return s.left > 0 }

// delivered counts a message. The estimate rises at once and falls slowly.
func (s *snapshot) delivered(size int) {
	s.left--
	s.open--
	s.size = max(s.size-s.size/256, size)
}

func (w *watch) pullSnapshotLocked() error {
	s := &w.in.snapshot
	if s.open > 0 {
		return nil
	}
	fit := min(w.src.cfg.MaxBytes, w.puller.Share()) / s.size
	s.open = int(min(uint64(max(fit, 1)), uint64(s.window), s.left))
	s.window = min(4*s.window, s.maxBatch)
	body := fmt.Appendf(nil, `{"batch":%d,"expires":%d,"idle_heartbeat":%d}`, s.open, jsclient.PullExpires,
		snapshotHeartbeat)
	return w.stream.API.Conn.PublishRequest(w.nextSubject, w.inbox+snapshotReply, body)
}

// endSnapshotLocked handles a request that has ended, or may have, before it was fulfilled.
func (w *watch) endSnapshotLocked() {
	if w.in.snapshot.active() && max(w.in.last.rev, w.in.position.Scanned) < w.in.snapshot.end {
		w.loseLocked("a pull request ended while the current values were being read", nil)
	}
	w.in.snapshot = snapshot{}
}
