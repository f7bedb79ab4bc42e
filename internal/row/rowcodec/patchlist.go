package rowcodec

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// Sources of elements other than an index in the old list.
const (
	noSource  = -1
	elsewhere = -2 // a message from another part of the value
)

// alignment finds the old element that each element of a changed list continues.
type alignment struct {
	*patcher
	fd        protoreflect.FieldDescriptor
	list      protoreflect.List
	old       []*node
	sources   []int
	used      []bool          // by old index
	guessed   []bool          // used for an equal element, which may be a copy of another
	disturbed map[uint64]bool // the sums of the elements that were removed or moved
	inPlace   bool            // some message is the very one that was read
}

// align returns the index in old for each element of list, or a negative number. It returns nil if either is empty.
//
// A message that was read continues its own text, wherever it is now. Other elements continue an equal one, or else the
// one in their place. If that is a guess, and decides where a skipped member goes, the patch is refused.
func (p *patcher) align(fd protoreflect.FieldDescriptor, list protoreflect.List, old []*node) []int {
	if len(old) == 0 || list.Len() == 0 {
		return nil
	}
	a := alignment{patcher: p, fd: fd, list: list, old: old, sources: slices.Repeat([]int{noSource}, list.Len()),
		used: make([]bool, len(old)), guessed: make([]bool, len(old)), disturbed: map[uint64]bool{}}
	a.byIdentity()
	a.byEquality()
	if doubtful := a.byPlace(); doubtful >= 0 {
		why := "the schema lacks this member"
		if old[doubtful].skipped == nil {
			why = "this element has a null"
		}
		advice := "change the messages that the function receives instead of copies, or remove and add elements in separate calls"
		if p.assigned {
			advice = "change, add and remove elements in separate steps, or replace the whole row with a put"
		}
		p.refuse(step{index: doubtful}.String()+old[doubtful].skippedPath(), why+", and it is unclear which element of the new list it belongs to; "+advice)
	}
	return a.sources
}

func (a *alignment) byIdentity() {
	index := make(map[*node]int, len(a.old))
	for i, c := range a.old {
		index[c] = i
	}
	for j := range a.sources {
		origin := a.originOf(a.list.Get(j))
		if i, ok := index[origin]; ok {
			a.sources[j], a.used[i], a.inPlace = i, true, true
		} else if origin != nil {
			a.sources[j] = elsewhere
		}
	}
}

func (a *alignment) byEquality() {
	match := func(j, i int) bool {
		if a.sources[j] == noSource && !a.used[i] && a.old[i].sum == a.sum(a.list.Get(j)) {
			a.sources[j], a.used[i], a.guessed[i] = i, true, true
		}
		return a.sources[j] == i
	}
	n, was := len(a.sources), len(a.old)
	for j := range min(n, was) {
		if !match(j, j) && n != was {
			break
		}
	}
	for j := range min(n, was) {
		if !match(n-1-j, was-1-j) {
			break
		}
	}
	free := map[uint64][]int{}
	for i, c := range a.old {
		if !a.used[i] {
			free[c.sum] = append(free[c.sum], i)
		}
	}
	for j := range a.sources {
		sum := a.sum(a.list.Get(j))
		if equal := free[sum]; a.sources[j] == noSource && len(equal) > 0 && match(j, equal[0]) {
			free[sum], a.disturbed[sum] = equal[1:], true
		}
	}
}

// byPlace gives each remaining element the unused one after its predecessor's. It returns the index of an old element
// with a skipped or null member whose fate is a guess, or -1.
func (a *alignment) byPlace() (doubtful int) {
	var placed []int // in the new list
	added, next := 0, 0
	for j, i := range a.sources {
		switch {
		case i >= 0:
			next = i + 1
		case i == elsewhere:
		case next < len(a.old) && !a.used[next]:
			a.sources[j], a.used[next], placed = next, true, append(placed, j)
			next++
		default:
			added++
		}
	}
	// Only in a copy of the whole is a new message likely to be a changed one. Elsewhere it may be a replacement.
	oneToOne := !a.sameRoot && !a.inPlace && added == 0 && !slices.Contains(a.used, false)
	for _, j := range placed {
		if i := a.sources[j]; a.old[i].skipped != nil && !(oneToOne && a.differences(a.old[i], a.list.Get(j)) <= 1) {
			return i
		}
	}
	shifted := !a.sameRoot && !a.inPlace && len(placed) > 0 && slices.Contains(a.used, false) // copies, some removed and some changed
	for i, c := range a.old {
		if shifted && !a.guessed[i] && c.hasNull() {
			return i
		}
		if !a.used[i] && c.skipped != nil && (len(placed) > 0 || added > 0 && !a.inPlace) {
			return i // it may have been changed and moved
		}
		a.disturbed[c.sum] = a.disturbed[c.sum] || !a.used[i]
	}
	return a.confusedLookalike()
}

// hasNull reports whether n is or contains a null.
func (n *node) hasNull() bool {
	return n.kind() == 'n' || slices.ContainsFunc(n.children, (*node).hasNull)
}

// confusedLookalike looks among the old elements that are equal but for skipped members. It returns the index of one if
// some of them were removed or moved, and copies don't show which. Otherwise it returns -1.
func (a *alignment) confusedLookalike() int {
	kept := map[uint64]int{}
	for i, c := range a.old {
		if a.guessed[i] && a.disturbed[c.sum] {
			kept[c.sum] = i
		}
	}
	for i, c := range a.old {
		if lookalike, ok := kept[c.sum]; ok && !bytes.Equal(c.text, a.old[lookalike].text) {
			if c.skipped != nil {
				return i
			} else if a.old[lookalike].skipped != nil {
				return lookalike
			}
		}
	}
	return -1
}

// differences counts the fields in which a message differs from the one that old was read as.
func (a *alignment) differences(old *node, v protoreflect.Value) (n int) {
	o, _ := item{fd: a.fd, v: v}.object() // writing it reports the error
	for _, s := range o.slots {
		if c := old.bySlot[s.name]; c == nil && s.set || c != nil && (c.unset || c.sum != a.sum(s.v)) {
			n++
		}
	}
	for name, c := range old.bySlot {
		if !c.unset && o.find(name) == nil {
			n++
		}
	}
	return n
}
