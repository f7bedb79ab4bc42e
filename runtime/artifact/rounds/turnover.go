package rounds

import (
	"math"
	"time"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// maxSamples limits the samples kept. Beyond it, every second one is dropped, to cover a long span.
const maxSamples = 64

// minRateWindow is the minimum window for a rate, so that one write between close samples is no spike.
const minRateWindow = 10 * time.Second

// logSample is one sample of a log's state.
type logSample struct {
	at          time.Time // server time, if reported
	first, last uint64
	bytes       uint64
}

// logSamples holds the samples of one log, oldest first.
type logSamples struct {
	log int64
	all []logSample
}

// timeOf returns the server's time in i, or else the local time.
func timeOf(i kv.LogInfo) time.Time {
	if i.ServerTime.IsZero() {
		return time.Now()
	}
	return i.ServerTime
}

func (l *logSamples) add(i kv.LogInfo) {
	now, log := logSample{at: timeOf(i), first: i.First, last: i.Last, bytes: i.Bytes}, transport.End(i).Log
	n := len(l.all)
	switch {
	case log != l.log, n > 0 && (now.last < l.all[n-1].last || now.at.Before(l.all[n-1].at)):
		*l = logSamples{log: log} // the log was replaced or rewound, or the clock went back
	case n > 0 && now.at.Equal(l.all[n-1].at):
		l.all = l.all[:n-1]
	}
	l.all = append(l.all, now)
	if len(l.all) > maxSamples {
		kept := l.all[:0]
		for i, one := range l.all {
			if i%2 == 0 || i == len(l.all)-1 {
				kept = append(kept, one)
			}
		}
		l.all = kept
	}
}

// turnover estimates how fast the log evicts revisions, using the fastest window that ends now. For
// a log that evicts only by age, that is its age limit. Any other evicting log, once full, loses
// revisions at the write rate, or faster through an unreported age limit; the larger rate is used.
func (l *logSamples) turnover(r kv.Retention) protocol.Turnover {
	switch limit := eviction.Of(r).AgeLimit(); {
	case limit > 0:
		return protocol.Turnover{MaxAge: limit.Nanoseconds()}
	case !evicts(r) || len(l.all) < 2:
		return protocol.Turnover{MaxAge: r.MaxAge.Nanoseconds()}
	}
	t := protocol.Turnover{MaxAge: r.MaxAge.Nanoseconds()} // a fence record may keep the first revision from moving
	now := l.all[len(l.all)-1]
	for _, then := range l.all[:len(l.all)-1] {
		n, over := now.last-then.last, max(minRateWindow, now.at.Sub(then.at)).Nanoseconds()
		if now.first > then.first {
			n = max(n, now.first-then.first)
		}
		if t.Over == 0 || float64(n)/float64(over) > float64(t.Revisions)/float64(t.Over) {
			t.Revisions, t.Over = n, over
		}
	}
	return t
}

// room estimates how many more messages fit before a limit evicts one, or returns 0 if unknown. It
// assumes that none replaces an older message, and that each has the largest average size seen,
// overall or since a sample.
func (l *logSamples) room(i kv.LogInfo) uint64 {
	if i.Messages == 0 || i.MaxBytes == 0 && i.MaxMessages == 0 {
		return 0
	}
	room := uint64(math.MaxUint64)
	if i.MaxMessages > 0 {
		room = i.MaxMessages - min(i.Messages, i.MaxMessages)
	}
	if i.MaxBytes > 0 {
		each := max(1, ceilDiv(i.Bytes, i.Messages))
		for _, then := range l.all {
			if i.Last > then.last && i.Bytes > then.bytes {
				each = max(each, ceilDiv(i.Bytes-then.bytes, i.Last-then.last))
			}
		}
		room = min(room, (i.MaxBytes-min(i.Bytes, i.MaxBytes))/each)
	}
	return room
}

// ceilDiv returns a/b, rounded up.
func ceilDiv(a, b uint64) uint64 { return a/b + min(a%b, 1) }

// evicts reports whether a restore may be the only way to repair a fold of the log.
func evicts(r kv.Retention) bool { return !eviction.Of(r).NeverEvicts() }

// completeAt returns a time up to which the artifact has all writes: that of its last message, or of the
// latest sample at or before its cursor. Without either it returns the export time, which is too
// late if the exporter was lagging.
func (l *logSamples) completeAt(m *artifact.Manifest) int64 {
	at := int64(0)
	if w := m.Cursor.Written(); !w.IsZero() {
		at = w.UnixNano()
	}
	for _, s := range m.Log.Samples {
		if s.Revision <= m.Rank() {
			at = max(at, s.UnixNano)
		}
	}
	if m.Log.CreatedUnixNano == l.log {
		for _, one := range l.all {
			if one.last <= m.Rank() {
				at = max(at, one.at.UnixNano())
			}
		}
	}
	if at == 0 {
		at = m.Created.UnixNano()
	}
	return at
}
