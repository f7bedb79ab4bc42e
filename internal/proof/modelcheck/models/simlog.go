package models

import (
	"fmt"
	"math/bits"
	"strings"

	"github.com/typedfold/fold/runtime/protocol"
)

const (
	maxRevs = 6 // a set of revisions is encoded in one byte
	rowKeys = 2
)

// revs is a set of revisions, one bit each. Revisions start at 1, and 0 means none throughout this package.
type revs uint16

func upTo(rev uint8) revs           { return revs(2)<<rev - 2 }
func (r revs) covers(all revs) bool { return all&^r == 0 }
func (r revs) has(rev uint8) bool   { return r>>rev&1 == 1 }
func (r revs) count() uint8         { return uint8(bits.OnesCount16(uint16(r))) }
func (r revs) lowest() uint8        { return uint8(bits.TrailingZeros16(uint16(r))) % 16 }
func (r revs) highest() uint8       { return uint8(bits.Len16(uint16(r >> 1))) }

// msgKind is the form of a message on the wire.
type msgKind uint8

const (
	msgPut msgKind = iota
	msgEmptyPut
	msgAged // the server's marker for a message that aged out; neither a value nor a delete
	msgDel
	msgPurgeOp
	msgRemoved // the server's marker for a removed message
	msgPurged  // the server's marker for a purged subject
)

func (k msgKind) String() string {
	return [...]string{"put", "empty", "aged", "del", "purge", "removed", "purged"}[k]
}

// message packs a key (2 bits), a kind (3 bits) and the log's era at the time of the write (3 bits).
type message uint8

func messageOf(key uint8, kind msgKind) message { return message(key) | message(kind)<<2 }

func putOrDelete(key uint8, del bool) message {
	if del {
		return messageOf(key, msgDel)
	}
	return messageOf(key, msgPut)
}

func (m message) key() uint8    { return uint8(m & 3) }
func (m message) kind() msgKind { return msgKind(m >> 2 & 7) }
func (m message) era() uint8    { return uint8(m >> 5) }
func (m message) isValue() bool { return m.kind() < msgAged }
func (m message) deletes() bool { return m.kind() > msgAged }

// rows holds the revision of each key's value.
type rows [rowKeys]uint8

func (r *rows) apply(m message, rev uint8) {
	if m.isValue() {
		r[m.key()] = rev
	} else if m.deletes() {
		r[m.key()] = 0
	}
}

// simLog simulates the stream of a KV bucket with history 1. It also keeps the messages that the stream has dropped, so
// that properties can compute what a fold should hold. Fields that a model never changes add no states.
type simLog struct {
	written  [maxRevs + 1]message // by revision
	ages     [maxRevs + 1]uint8   // by revision, in ticks
	retained revs
	last     uint8
	// created counts the streams created under this name. era increases with each rewind or re-creation; era and revision
	// together act as a message's timestamp.
	created, era uint8
	// evicts is set if retention can remove current values: at any time if byLimit is set, otherwise at maxAge.
	evicts, byLimit bool
	maxAge          uint8
}

func (l *simLog) holds(rev uint8) bool { return l.retained.has(rev) }
func (l *simLog) remove(rev uint8)     { l.retained &^= 1 << rev }

// write appends m and drops the previous message of its key.
func (l *simLog) write(m message) {
	l.remove(l.latest(m.key()))
	l.last++
	l.written[l.last] = m | message(l.era)<<5
	l.retained |= 1 << l.last
}

// tick ages every message by one tick, up to limit.
func (l *simLog) tick(limit uint8) {
	for rev := uint8(1); rev <= l.last; rev++ {
		l.ages[rev] = min(l.ages[rev]+1, limit)
	}
}

// rewind restores a backup taken at revision to, which brings back the messages superseded since.
func (l *simLog) rewind(to uint8) {
	clear(l.written[to+1:])
	clear(l.ages[to+1:])
	l.last, l.retained, l.era = to, 0, l.era+1
	for k := range uint8(rowKeys) {
		if rev := l.latest(k); rev != 0 {
			l.retained |= 1 << rev
		}
	}
}

// recreate replaces the stream with an empty one that has the same settings.
func (l *simLog) recreate() {
	l.rewind(0)
	l.created++
}

// latest returns the revision of the last write to key, retained or not.
func (l *simLog) latest(key uint8) uint8 {
	rev := l.last
	for rev > 0 && l.written[rev].key() != key {
		rev--
	}
	return rev
}

// after returns the first retained revision above rev.
func (l *simLog) after(rev uint8) uint8 { return (l.retained &^ upTo(rev)).lowest() }

// first returns the first sequence as the server reports it: last+1 once the stream has been emptied.
func (l *simLog) first() uint8 {
	if l.retained == 0 && l.last > 0 {
		return l.last + 1
	}
	return l.retained.lowest()
}

// resumable reports whether no revision above cursor was dropped from the front of the log. It does not call package
// protocol, so that a bug there cannot hide from the properties.
func (l *simLog) resumable(cursor uint8) bool { return l.first() <= cursor+1 }

// truth returns the result of applying every message ever written.
func (l *simLog) truth() rows { return l.truthAt(l.last) }

func (l *simLog) truthAt(last uint8) (r rows) {
	for rev := uint8(1); rev <= last; rev++ {
		r.apply(l.written[rev], rev)
	}
	return r
}

// replay returns r with the retained messages above cursor applied.
func (l *simLog) replay(r rows, cursor uint8) rows {
	for rev := l.after(cursor); rev != 0; rev = l.after(rev) {
		r.apply(l.written[rev], rev)
	}
	return r
}

// values returns the values that a listing of the bucket finds.
func (l *simLog) values() rows { return l.replay(rows{}, 0) }

// logInfo is the reply to one stream info request.
type logInfo struct {
	created, first, last, keys uint8
	evicts                     bool
}

func (l *simLog) info() logInfo {
	return logInfo{created: l.created, first: l.first(), last: l.last, keys: l.retained.count(), evicts: l.evicts}
}

// listingBetween returns the input of protocol.ListingPlausible for a listing taken between two stream infos.
func listingBetween(before, after logInfo, listed, highest uint8) protocol.Listing {
	return protocol.Listing{
		CreatedPlanned: int64(before.created), CreatedAfter: int64(after.created), HeadBefore: uint64(before.last), HeadAfter: uint64(after.last),
		KeysBefore: uint64(before.keys), KeysAfter: uint64(after.keys), Listed: uint64(listed), Highest: uint64(highest),
	}
}

func (l *simLog) retention() protocol.Retention {
	return protocol.Retention{Known: true, Evicts: l.evicts, First: uint64(l.first())}
}

func (l *simLog) appendState(out []byte) []byte {
	out = append(out, l.last, byte(l.retained), l.created, l.era, l.maxAge, flags(l.evicts, l.byLimit))
	for rev := uint8(1); rev <= l.last; rev++ {
		out = append(out, byte(l.written[rev]), l.ages[rev])
	}
	return out
}

// String lists the messages for a trace. Dropped ones are in parentheses, and each ' is one era.
func (l simLog) String() string {
	var all []string
	for rev := uint8(1); rev <= l.last; rev++ {
		m := l.written[rev]
		s := fmt.Sprintf("%v %c@%d%s", m.kind(), 'a'+m.key(), rev, strings.Repeat("'", int(m.era())))
		if !l.holds(rev) {
			s = "(" + s + ")"
		}
		all = append(all, s)
	}
	if l.evicts {
		all = append(all, "evicts")
	}
	return fmt.Sprintf("log %d [%s]", l.created, strings.Join(all, ", "))
}
