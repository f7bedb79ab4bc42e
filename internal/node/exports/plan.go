package exports

import (
	"cmp"
	"slices"
	"time"
)

// worth orders stored artifacts by what their removal costs.
type worth int

const (
	// spare is one that no pointer refers to.
	spare worth = iota
	// forgotten is the newest of a scope that has no running exporter, and has had no export for forgetAfter.
	forgotten
	// replaceable is the newest of this node's scope, whose rows the node can export again.
	replaceable
	// orphaned is the newest of a scope that has no running exporter, and has expired.
	orphaned
	// needed is never removed.
	needed
)

// space is a number of bytes in the object store and in the manifests' bucket.
type space struct{ files, keys int64 }

func (s space) minus(o space) space { return space{s.files - o.files, s.keys - o.keys} }

func (s space) positive() bool { return s.files > 0 || s.keys > 0 }

// stored is an artifact in the store.
type stored struct {
	series, name string
	// pointer is the name that the series' pointer had when worth was decided.
	pointer string
	worth   worth
	size    space
	written time.Time
}

// plan returns the artifacts to remove so as to free short, of those worth at most limit, and what is still short then. It
// prefers those worth less and then the older, and returns none that could stay.
func plan(all []stored, short space, limit worth) (remove []stored, left space) {
	order := func(a, b stored) int { return cmp.Or(cmp.Compare(a.worth, b.worth), a.written.Compare(b.written)) }
	for _, a := range slices.SortedFunc(slices.Values(all), order) {
		if short.positive() && a.worth <= limit && a.worth != needed {
			remove, short = append(remove, a), short.minus(a.size)
		}
	}
	for i, r := range slices.Backward(remove) {
		without := space{short.files + r.size.files, short.keys + r.size.keys}
		if !without.positive() {
			remove, short = slices.Delete(remove, i, i+1), without
		}
	}
	return remove, short
}
