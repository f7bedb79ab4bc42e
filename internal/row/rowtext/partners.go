package rowtext

// This file tells an edit of a message in a list from the removal of one and the addition of another. An edit shows
// only the fields that differ, so a wrong pair would hide changes and invent others.
//
// No schema says which field names an element. So a value counts as a name if exactly one element of each list has it.
// Two messages are partners if they share such a name, and neither shares one with a third.

// several takes the place of an index if more than one element fits.
const several = -1

// A leaf is a value in a message, with the path of its field.
type leaf struct{ path, text string }

// findPartners maps the index of each long message that was edited to its index in the new list.
func findPartners(before, after side, old, next []element, hunks []hunk) map[int]int {
	var replaced, replacing []int
	for _, h := range hunks {
		replaced = append(replaced, longMessages(before, old, h.Start, h.End)...)
		replacing = append(replacing, longMessages(after, next, h.ReplStart, h.ReplEnd)...)
	}
	if len(replaced) == 0 || len(replacing) == 0 {
		return nil
	}
	if editCount(hunks) == 2 { // one message replaces one, so there is no other candidate
		return map[int]int{replaced[0]: replacing[0]}
	}

	forward := map[int]int{}
	backward := map[int]int{}
	inNext := holders(after)
	for name, i := range holders(before) {
		if at, found := inNext[name]; found && i != several && at != several {
			link(forward, i, at)
			link(backward, at, i)
		}
	}

	partners := map[int]int{}
	isLong := map[int]bool{}
	for _, at := range replacing {
		isLong[at] = true
	}
	for _, i := range replaced {
		if at, found := forward[i]; found && isLong[at] && backward[at] == i {
			partners[i] = at
		}
	}
	return partners
}

// holders returns, for each leaf of a list's messages, the index of the element that has it.
func holders(list side) map[leaf]int {
	all := map[leaf]int{}
	var add func(s side, path string, index int)
	add = func(s side, path string, index int) {
		if !s.showsMembers() {
			link(all, leaf{path, oneLine(s.hide(s.n))}, index)
			return
		}
		for i := range s.n.kids {
			add(s.kid(i), path+"."+s.n.kids[i].name, index)
		}
	}

	for i := range list.n.kids {
		add(list.kid(i), "", i)
	}
	return all
}

// link sets the index of a key. If the key already has another index, it sets several instead.
func link[K comparable](indexes map[K]int, key K, index int) {
	if other, found := indexes[key]; found && other != index {
		index = several
	}
	indexes[key] = index
}

// editsIn returns the old and the new indexes of the partners that stay within a hunk, and keep their order.
func editsIn(h hunk, partners map[int]int) (replaced, replacing []int) {
	first := h.ReplStart
	for i := h.Start; i < h.End; i++ {
		if at, found := partners[i]; found && first <= at && at < h.ReplEnd {
			replaced = append(replaced, i)
			replacing = append(replacing, at)
			first = at + 1
		}
	}
	return replaced, replacing
}
