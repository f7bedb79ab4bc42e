package journal

import (
	"slices"
	"time"

	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/runtime/kv"
)

// TidyEvery is the interval at which to call Tidy.
const TidyEvery = 10 * time.Second

// Tidy removes the segments that are older than MaxAge, and erases the entries of purged keys. It also writes what a full disk
// has refused.
func (w *Writer) Tidy() {
	w.mu.Lock()
	if len(w.unwritten) > 0 {
		w.check(w.extend(nil))
	}
	if len(w.segments) == 0 { // after a failure, which may have left the files in place
		w.check(w.startAgain())
	} else if w.last().used && time.Since(w.last().opened) >= w.cfg.MaxAge/segments {
		w.check(w.rollIfRoom())
	}
	w.check(w.dropWhile(func() bool { return time.Since(w.segments[1].opened) >= w.cfg.MaxAge || w.size() > w.cfg.MaxBytes }))
	all, purged := slices.Clone(w.segments), w.purged
	w.purged = purged && len(w.unwritten) > 0 // the purge may be among the unwritten records
	w.mu.Unlock()
	if !purged {
		return
	}
	found := purges{}
	for i, s := range slices.Backward(all) {
		data, err := w.files.read(s.number)
		rest := found.erase(data)
		if rest == nil && err == nil {
			continue
		}
		w.mu.Lock()
		if i == len(all)-1 { // only that one can have changed since it was read
			data, err = w.files.read(s.number)
			rest = found.erase(data)
		}
		if slices.Contains(w.segments, s) {
			if err == nil && rest != nil {
				err = w.rewrite(s, rest)
			}
			w.check(err)
		}
		w.mu.Unlock()
	}
}

// rewrite replaces the written part of a segment. If the disk is full, it leaves that to the next Tidy.
func (w *Writer) rewrite(s *segment, data []byte) error {
	err := w.files.replace(s.number, data)
	if disk.IsFull(err) {
		w.purged = true
		return nil
	}
	s.size = int64(len(data))
	if s == w.last() {
		s.size += int64(len(w.unwritten))
	}
	return err
}

// purges has the revision of each key's last entry that erases the earlier ones.
type purges struct {
	keys   map[string]uint64
	ranges ranges
}

func (p *purges) add(e *Entry) {
	p.ranges.add(e)
	if e.erases() {
		if p.keys == nil {
			p.keys = map[string]uint64{}
		}
		p.keys[e.Key] = max(p.keys[e.Key], e.At.Revision)
	}
}

// erased reports whether e precedes such an entry. The entry of a sweep, an audit or a repair has the revision of the next update.
func (p *purges) erased(e *Entry) bool {
	at := p.keys[e.Key]
	return e.At.Revision < at || e.At.Revision == at && (e.Op == kv.OpAgedOut || e.Repaired && !e.erases())
}

// erase adds a segment's purges to p. It returns the segment without its erased entries, or nil if it has none.
func (p *purges) erase(data []byte) (rest []byte) {
	all := records(data)
	if len(all) == 0 {
		return nil
	}
	for _, r := range all[1:] {
		for e := range r.entries() {
			p.add(&e)
		}
	}
	if len(p.keys) == 0 && p.ranges.isEmpty() {
		return nil
	}
	return without(data, all, func(e *Entry) bool {
		p.ranges.blank(e)
		return p.erased(e)
	})
}

// without returns a segment, given with its records, without some entries. It returns nil if there are none.
// erased may also remove the old value of an entry that stays.
func without(data []byte, all []record, erased func(*Entry) bool) []byte {
	if len(all) == 0 {
		return nil
	}
	var kept body
	rest, changed := slices.Clone(data[:all[0].end]), false
	for _, r := range all[1:] {
		kept.reset()
		for e := range r.entries() {
			hadOld := e.Old.Exists
			if erased(&e) {
				changed = true
			} else {
				changed = changed || hadOld != e.Old.Exists
				kept.add(&e)
			}
		}
		rest = appendRecord(rest, &r.state, kept.bytes)
	}
	if !changed {
		return nil
	}
	return rest
}
