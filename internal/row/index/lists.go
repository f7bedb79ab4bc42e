package index

import (
	"bytes"
	"strings"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/tidwall/btree"

	"github.com/typedfold/fold/internal/row/resident"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/store"
)

// Lists holds the rows of a resident table in order: once by key, and once for each index. A list is built by its first
// reader. Each commit then publishes a copy of it, which shares all but the changed paths of a B-tree.
//
// Expect and Publish are for one goroutine at a time. The other methods may run concurrently with them.
type Lists struct {
	table *Table
	from  ListSource
	byKey list
	// byIndex is in the order of table.list.
	byIndex []list

	mu       sync.Mutex
	used     []*list // those that are built or being built
	expected []Diff
}

type list struct {
	index *index // nil for the list by key
	built sync.Once
	// shown and draft hold a *tree. With that type here, each package that names a table would compile btree.Map.
	shown atomic.Value

	// Lists.mu guards these.
	draft  any    // nil until the list is built
	missed []item // the changes since the build began
}

// tree maps each place in a list to its row. A place is a store key without its space, or an entry without the prefix
// of its index. So a list has the order of the store.
type tree = btree.Map[string, *resident.Entry]

// item is a place in a list with its row, or with nil to free the place.
type item struct {
	place string
	row   *resident.Entry
}

func put(t *tree, it item) {
	if it.row == nil {
		t.Delete(it.place)
	} else {
		t.Set(it.place, it.row)
	}
}

// appendPlace appends the place of a NATS key, or the beginning of the places under a prefix.
func appendPlace(dst []byte, key string) []byte {
	n := len(dst)
	dst = append(dst, key...)
	store.Ordered(dst[n:])
	return dst
}

func placeOf(key string) string { return string(appendPlace(make([]byte, 0, 256), key)) }

// NewLists returns the lists of a table. None of them is built.
func NewLists(c *rowcodec.Table, from ListSource) *Lists {
	x, _ := newTable(c, nil)
	l := &Lists{table: x, from: from, byIndex: make([]list, len(x.list))}
	for i := range x.list {
		l.byIndex[i].index = &x.list[i]
	}
	return l
}

// Expect must get the diffs of a commit before the store does, with those of each key in order.
// They must stay valid until the next call of Expect or Publish.
func (l *Lists) Expect(diffs []Diff) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expected = diffs
}

// Publish calls f, which applies a commit to the resident rows and calls Change for each of them.
// It then shows the changed lists to readers.
func (l *Lists) Publish(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
	l.expected = nil
	for _, s := range l.used {
		if draft, ok := s.draft.(*tree); ok {
			s.shown.Store(draft.Copy())
		}
	}
}

// Change sets a row, or removes it if it has no value. It must be called within Publish.
//
//go:noinline
func (l *Lists) Change(key string, d Diff, row *resident.Entry) {
	if row.Value == nil {
		row = nil
	}
	for _, s := range l.used {
		if s.index == nil {
			s.change(item{placeOf(key), row})
			continue
		}
		for entry, f := range d.all {
			place, ours := bytes.CutPrefix(entry, s.index.prefix)
			switch {
			case !ours:
			case f == removed:
				s.change(item{place: string(place)})
			default:
				s.change(item{string(place), row})
			}
		}
	}
}

//go:noinline
func (s *list) change(it item) {
	if draft, ok := s.draft.(*tree); ok {
		put(draft, it)
	} else {
		s.missed = append(s.missed, it)
	}
}

// UnderPrefix yields the rows whose NATS keys have a prefix, as of one commit.
func (l *Lists) UnderPrefix(gate *resident.Gate, prefix string, yield func(*resident.Entry) bool) {
	l.each(gate, &l.byKey, appendPlace(make([]byte, 0, 256), prefix), yield)
}

// WithTuple yields the rows that have a tuple in the named index, as of one commit.
func (l *Lists) WithTuple(gate *resident.Gate, name string, tuple []byte, yield func(*resident.Entry) bool) {
	if i, err := l.table.named(name); err == nil {
		l.each(gate, &l.byIndex[i], appendExact(make([]byte, 0, 257), tuple), yield)
	}
}

//go:noinline
func (l *Lists) each(gate *resident.Gate, s *list, prefix []byte, yield func(*resident.Entry) bool) {
	s.built.Do(func() { build(l, s) })
	gate.Pass() // the caller may have seen another table's part of a batch
	from := unsafe.String(unsafe.SliceData(prefix), len(prefix))
	s.shown.Load().(*tree).Ascend(from, func(place string, row *resident.Entry) bool {
		return strings.HasPrefix(place, from) && yield(row)
	})
}
