package models

import "github.com/typedfold/fold/runtime/protocol"

// This file holds the two sources of a repair: a listing of the bucket, and an artifact.

// listing holds the revision of each key's last message. values has a bit for each key whose last message is a value.
type listing struct {
	rank   rows
	values uint8
}

func (l *simLog) list() (all listing) {
	for r := l.after(0); r != 0; r = l.after(r) {
		m := l.written[r]
		all.rank[m.key()] = r
		if !m.deletes() {
			all.values |= 1 << m.key()
		}
	}
	return all
}

func (l *listing) has(key int) bool { return l.values>>key&1 == 1 }

func (l *listing) seen(before, after logInfo) protocol.Listing {
	a, b := l.rank[0], l.rank[1]
	return listingBetween(before, after, asUint8(a != 0)+asUint8(b != 0), max(a, b))
}

// deletedSince reports whether the key was deleted after a revision.
func (l *simLog) deletedSince(key, rev uint8) bool {
	for r := rev + 1; r <= l.last; r++ {
		if l.written[r].key() == key && l.written[r].deletes() {
			return true
		}
	}
	return false
}

// exporter is the state of the node that exported an artifact. It has missed no update.
type exporter uint8

const (
	exporterWhole exporter = iota
	// exporterLists is amid a re-list: it lacks the keys whose last message is after its cursor.
	exporterLists
	// exporterListsAgain had a fold before that, so it may have an old value of such a key.
	exporterListsAgain
)

// repairArtifact is the most recently published artifact.
type repairArtifact struct {
	cursor uint8 // 0: there is none
	rows   rows
	memo   bool
}

func (s *repairState) export(cursor uint8, by exporter) repairArtifact {
	l := &s.log
	a := repairArtifact{cursor: cursor, rows: l.truthAt(cursor), memo: s.evicted}
	live := l.truth()
	for k := range a.rows {
		if by == exporterWhole || l.latest(uint8(k)) <= cursor {
			continue
		}
		a.rows[k] = 0
		if by == exporterListsAgain && live[k] != 0 {
			a.rows[k] = l.oldest(uint8(k), cursor)
		}
	}
	return a
}

// oldest returns the revision of the first value of key, up to revision to.
func (l *simLog) oldest(key, to uint8) uint8 {
	for r := uint8(1); r <= to; r++ {
		if l.written[r].key() == key && !l.written[r].deletes() {
			return r
		}
	}
	return 0
}
