package follower

import (
	"slices"

	"github.com/typedfold/fold/runtime/kv"
)

// orderFilter drops updates that are not newer than everything received before. A watcher must not deliver them, and
// applying one could overwrite a newer value.
type orderFilter struct {
	after  uint64 // the revision that the watch resumed after
	newest uint64
	recent [1024]uint64 // a ring of the latest revisions, to recognize duplicates
	next   int
}

// apply filters b.Updates[from:]. It returns a dropped revision that may never have been applied, or 0. That includes a
// duplicate too old for the ring.
func (o *orderFilter) apply(b *Batch, from int) (late uint64) {
	b.filter(from, func(u *kv.Update) bool {
		rev, known := u.Version.Uint64()
		switch {
		case !known:
			return true
		case rev > max(o.after, o.newest):
			o.newest, o.recent[o.next] = rev, rev
			o.next = (o.next + 1) % len(o.recent)
			return true
		case late == 0 && rev > o.after && !slices.Contains(o.recent[:], rev):
			late = rev
		}
		return false
	})
	return late
}
