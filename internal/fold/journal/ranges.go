package journal

import (
	"maps"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/erase"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file erases the old values of a range of keys, when the node receives its marker; see erase.Range.

// The marker is stored as an entry without a revision, as an author is, so earlier versions pass over it. Its key is
// rangePrefix and the range, and its old value has only the marker's moment.
const rangePrefix = "_fold.purged."

// ranges has the revision of each purged range's last marker, by the range's prefix. The zero value is empty.
type ranges struct {
	byPrefix map[string]map[erase.Range]protocol.Moment
}

// add adds e if it is the entry of a marker.
func (p *ranges) add(e *Entry) {
	text, ok := strings.CutPrefix(e.Key, rangePrefix)
	if !ok || e.At.Revision != 0 {
		return
	}

	r, prefix := erase.Range(text), erase.Range(text).Prefix()
	prefix = prefix[:strings.LastIndexByte(prefix, '.')+1] // the filter of a table with one row is its key
	if p.byPrefix == nil {
		p.byPrefix = map[string]map[erase.Range]protocol.Moment{}
	}
	if p.byPrefix[prefix] == nil {
		p.byPrefix[prefix] = map[erase.Range]protocol.Moment{}
	}
	if e.Old.Written.Revision > p.byPrefix[prefix][r].Revision {
		p.byPrefix[prefix][r] = e.Old.Written
	}
}

func (p *ranges) isEmpty() bool { return len(p.byPrefix) == 0 }

// purgedAt returns the revision of the last marker that covers a key, or 0.
func (p *ranges) purgedAt(key string) (revision uint64) {
	for end := 0; !p.isEmpty(); {
		for r, at := range p.byPrefix[key[:end]] {
			if rowcodec.MatchesFilter(string(r), key) {
				revision = max(revision, at.Revision)
			}
		}
		dot := strings.IndexByte(key[end:], '.')
		if dot < 0 {
			break
		}
		end += dot + 1
	}
	return revision
}

// blank removes the old value of a change that precedes a marker of its key. The entry stays, to tell a revert that the
// row can't be restored. That of a sweep or an audit has the revision of the next update.
func (p *ranges) blank(e *Entry) {
	isChange := e.At.Revision != 0
	if isChange && e.Old.Exists && e.At.Revision <= p.purgedAt(e.Key) {
		e.AssumePurge()
		e.Old = Value{}
	}
}

// recentRanges has the markers that a process has received. A node that has missed a key's purge marker replaces the
// purged value only after the range's marker, which must not put that value into the journal.
type recentRanges struct {
	ranges
	log int64
	// pruneAt is the number of prefixes at which the old ones are removed.
	pruneAt int
}

// keepOut makes e erase its old value, if a marker has purged that. log is that of the commit.
func (p *recentRanges) keepOut(e *Entry, log int64) {
	if e.Old.Exists && log == p.log && e.Old.Written.Revision < p.purgedAt(e.Key) {
		e.AssumePurge()
	}
}

// prune removes the markers from before a time, once their number has doubled.
func (p *recentRanges) prune(before time.Time) {
	if len(p.byPrefix) < p.pruneAt {
		return
	}
	maps.DeleteFunc(p.byPrefix, func(_ string, all map[erase.Range]protocol.Moment) bool {
		maps.DeleteFunc(all, func(_ erase.Range, at protocol.Moment) bool { return at.UnixNano < before.UnixNano() })
		return len(all) == 0
	})
	p.pruneAt = 2*len(p.byPrefix) + minPrunedRanges
}

const minPrunedRanges = 1024

// AddRangeMarkers adds the range markers among some updates of the watch. Call it before Add.
func (w *Writer) AddRangeMarkers(updates []kv.Update) {
	for i := range updates {
		u := &updates[i]
		r, ok := erase.RangeOf(u)
		if !ok || w.Repeats(u.Version.Seq()) {
			continue
		}

		if w.recent.log != w.next.Log {
			w.recent = recentRanges{log: w.next.Log, pruneAt: minPrunedRanges}
		}
		w.recent.prune(time.Now().Add(-w.cfg.MaxAge))

		e := rangeEntry(r, protocol.Moment{Revision: u.Version.Seq(), UnixNano: u.UnixNano})
		w.recent.add(e)
		w.body.add(e)
		w.erasing = true
	}
}

// AssumeRangesPurged erases the earlier values of the keys that match some subject filters, if the commit begins a
// repair. It is for secrets in a log that evicts, which may have lost a purge marker that the node has missed.
func (w *Writer) AssumeRangesPurged(filters []string) {
	if beginsRepair := w.next.repairs && !w.now.repairs; !beginsRepair {
		return
	}
	for _, filter := range filters {
		w.body.add(rangeEntry(erase.Range(filter), protocol.Moment{Revision: w.before + 1, UnixNano: w.next.unixNano}))
		w.erasing = true
	}
}

func rangeEntry(r erase.Range, at protocol.Moment) *Entry {
	return &Entry{Key: rangePrefix + string(r), Old: Value{Exists: true, Written: at}}
}
