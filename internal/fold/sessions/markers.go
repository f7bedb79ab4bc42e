package sessions

import (
	"container/list"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/runtime/kv"
)

// maxBacklog is how many more markers than rows a cleaner holds in memory.
const maxBacklog = 200_000

// markers holds the keys whose last message is a delete marker. The zero value is empty.
type markers struct {
	order list.List // of *marker, oldest first
	byKey map[string]*list.Element
	// overflowed is true if the newest ones were left out. Only a new watch finds them.
	overflowed bool
}

type marker struct {
	key     string
	message trim.Message
	since   time.Time // it was in the bucket by then
}

// observe records a message from a watch that has opened on this log. rows is the number of owned rows.
func (m *markers) observe(u *kv.Update, log *kv.LogInfo, rows int) {
	m.drop(u.Key)
	isLasting := u.Op.Removes() || (bucket.IsBurial(u) && u.TTL == 0)
	if !isLasting || kv.Reserved(u.Key) {
		return
	}
	if m.overflowed || len(m.byKey) >= rows+maxBacklog {
		m.overflowed = true
		return
	}
	added := &marker{key: strings.Clone(u.Key), message: trim.MessageOf(u), since: time.Now()}
	if u.UnixNano != 0 && log.ServerTime.After(u.Time()) && !log.Mirror { // a mirror may have only just copied it
		added.since = added.since.Add(-log.ServerTime.Sub(u.Time()))
	}
	if m.byKey == nil {
		m.byKey = map[string]*list.Element{}
	}
	m.byKey[added.key] = m.order.PushBack(added)
}

func (m *markers) drop(key string) {
	if e := m.byKey[key]; e != nil {
		m.order.Remove(e)
		delete(m.byKey, key)
	}
}

// removed drops the key unless it has a newer marker.
func (m *markers) removed(key string, message trim.Message) {
	if e := m.byKey[key]; e != nil && e.Value.(*marker).message == message {
		m.drop(key)
	}
}

// due returns the oldest markers that have been due for delay, at most limit. early is the revision up to which they must be
// recorded first, or 0.
func (m *markers) due(b trim.Bucket, delay time.Duration, limit int) (due map[string]trim.Message, early uint64) {
	due = map[string]trim.Message{}
	excess := trim.Excess(b, m.recentShare(b))
	for e := m.order.Front(); e != nil && len(due) < limit; e = e.Next() {
		oldest := e.Value.(*marker)
		seen := trim.Marker{Revision: oldest.message.Revision, Age: time.Since(oldest.since) - delay, Newer: len(m.byKey) - len(due) - 1}
		fate := trim.FateOf(b, seen, excess)
		if fate == trim.Stays {
			break
		}
		if fate == trim.GoesEarly {
			early = seen.Revision
		}
		due[oldest.key] = oldest.message
		excess -= b.MarkerShare(oldest.key)
	}
	return due, early
}

// recentShare returns the share of the bucket's limit that the markers of the last trim.ShortLife take.
func (m *markers) recentShare(b trim.Bucket) (share float64) {
	from := time.Now().Add(-trim.ShortLife)
	for e := m.order.Back(); e != nil && e.Value.(*marker).since.After(from); e = e.Prev() {
		share += b.MarkerShare(e.Value.(*marker).key)
	}
	return share
}
