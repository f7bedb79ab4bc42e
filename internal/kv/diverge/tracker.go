package diverge

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

// A node compares its mirror only when it has a reason:
//
//   - It has opened a watch, so it may have been away when the origin lost messages.
//   - The mirror has been without its origin for a while.
//   - The routine check has found the mirror ahead, or another message at the origin before a pause in the writes.
//   - A wait has asked. It asks one node of each mirror. After many writes, that node checks only the pauses.
//
// A fold reads the mirror's state only every 10 s, so it can miss a short outage. That is what the pauses are for: no
// message is written while the origin is down, so the mirror's last lost message comes before a pause.

const (
	// leastPause is less than any server takes to restart.
	leastPause = 100 * time.Millisecond
	// mostPauses is how many pauses a routine check looks at. It takes the longest.
	mostPauses = 3
)

// State is what a node knows of its mirror.
type State struct {
	// Mirror is the mirror's creation time in Unix nanoseconds, which tells it from the mirrors of other sites.
	Mirror int64
	// Compared is the revision from which the comparison of Ask would begin. Through is where the last one has ended.
	Compared, Through uint64
	// Parted describes a difference that the last comparison has found.
	Parted string
	// Unchecked is why the last comparison has failed. Denied is true if a permission is missing.
	Unchecked string
	Denied    bool
	// Hint is the advice for Parted, or else for Unchecked.
	Hint string
	// Awaited is true while a strict node waits for its first comparison.
	Awaited bool
}

// Tracker collects the reasons to compare a fold's mirror. Its zero value is ready, and does nothing until Start. It
// is safe for concurrent use.
type Tracker struct {
	wake     task.Signal
	isMirror atomic.Bool
	state    atomic.Pointer[State] // nil until Start

	mu      sync.Mutex
	info    kv.LogInfo // the latest reading of the mirror
	last    kv.Sample  // the newest message that the fold has received
	reasons reasons
}

// reasons are those that have come up since the task last took them.
type reasons struct {
	doubt bool // the mirror may have parted since it was last checked
	// thorough means that it may have done so before that.
	thorough bool
	rewound  bool // the mirror itself has lost messages, so what was compared may be gone
	routine  bool
	pauses   []pause
	asked    []chan struct{} // closed after the comparison
}

// pause is a time without writes.
type pause struct {
	After  kv.Sample     `json:"after"`
	Length time.Duration `json:"length"`
}

// keepLongest adds a pause, and keeps the mostPauses longest.
func keepLongest(all []pause, p pause) []pause {
	all = append(all, p)
	slices.SortFunc(all, func(a, b pause) int { return cmp.Compare(b.Length, a.Length) })
	return all[:min(len(all), mostPauses)]
}

// State returns what is known, or nil if the fold follows no mirror or nothing compares it.
func (t *Tracker) State() *State {
	if !t.isMirror.Load() {
		return nil
	}
	return t.state.Load()
}

// note changes the tracker under its lock, and then wakes its task if change returns true.
func (t *Tracker) note(change func() (wake bool)) {
	t.mu.Lock()
	wake := change()
	t.mu.Unlock()
	if wake {
		t.wake.Notify()
	}
}

// Opened records that the fold has opened a watch on a log. resumes is false if the fold loads that log anew.
func (t *Tracker) Opened(info kv.LogInfo, resumes bool) {
	t.note(func() bool {
		t.isMirror.Store(info.Mirror)
		t.info, t.last, t.reasons.doubt = info, kv.Sample{}, true
		t.reasons.rewound = t.reasons.rewound || !resumes
		return info.Mirror
	})
}

// Read records a later reading of that log.
func (t *Tracker) Read(info kv.LogInfo) {
	if !t.isMirror.Load() {
		return
	}
	t.note(func() bool {
		isBack := info.Connected && !t.info.Connected
		t.info, t.reasons.doubt = info, t.reasons.doubt || isBack
		return isBack
	})
}

// Received records the longest pauses between the messages of the watch.
func (t *Tracker) Received(updates []kv.Update) {
	if !t.isMirror.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range updates {
		now := kv.Sample{Revision: updates[i].Version.Seq(), UnixNano: updates[i].UnixNano}
		length := time.Duration(now.UnixNano - t.last.UnixNano).Abs() // a machine may come back with another clock
		if t.last.Revision != 0 && length >= leastPause {
			t.reasons.pauses = keepLongest(t.reasons.pauses, pause{t.last, length})
		}
		t.last = now
	}
}

// Routine asks for the routine check. Its caller has read the last revision of the mirror, and then that of the origin.
func (t *Tracker) Routine(mirror, origin uint64) {
	t.note(func() bool {
		t.reasons.routine, t.reasons.doubt = true, t.reasons.doubt || mirror > origin
		return true
	})
}

// Doubt asks for a comparison, because another node has found a difference. The nodes of a site spread those out.
func (t *Tracker) Doubt() {
	t.note(func() bool {
		t.reasons.doubt, t.reasons.thorough = true, true
		return true
	})
}

// Ask asks for a comparison that begins at once, and covers all that none has covered yet. It returns the state after
// that, or nil if ctx ends first.
func (t *Tracker) Ask(ctx context.Context) *State {
	done := make(chan struct{})
	t.note(func() bool {
		t.reasons.asked = append(t.reasons.asked, done)
		return true
	})
	select {
	case <-done:
		return t.State()
	case <-ctx.Done():
		return nil
	}
}

// take returns the reasons, and forgets them. It leaves the pauses until the routine check is due, or a wait asks.
func (t *Tracker) take() (_ reasons, info kv.LogInfo, received uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.reasons
	t.reasons = reasons{}
	if !r.routine && len(r.asked) == 0 {
		t.reasons.pauses, r.pauses = r.pauses, nil
	}
	return r, t.info, t.last.Revision
}
