package rowtext

import (
	"fmt"
	"slices"
	"strings"
)

// This file compares two lists by their elements, and two texts by their lines.

// shortChange is the length up to which an old and a new list are easier to read whole.
const shortChange = 72

// Elements is the difference between two lists, or two texts of several lines.
type Elements struct {
	// Summary counts the elements that stay, and says if their order changes.
	Summary string
	// Lines has the removed elements and then the added ones, each with its sign and its position from 1.
	Lines []string
}

// element is an element of a list, or a line of a text. secrets has the values behind the placeholders in text.
type element struct {
	text, secrets string
	kind          kind // 1 differs from "1"
}

// elements returns the elements of a list, or the lines of a text. It returns false for any other value or a secret.
func (s side) elements() (all []element, ok bool) {
	switch {
	case s.n == nil || s.secret():
		return nil, false
	case s.n.kind == quoted:
		for line := range strings.SplitSeq(s.n.text, "\n") {
			all = append(all, element{text: oneLine(&node{kind: quoted, text: line})})
		}
	case s.n.kind == list:
		for i := range s.n.kids {
			kid := s.kid(i)
			all = append(all, element{oneLine(kid.hide(kid.n)), string(kid.appendSecrets(nil, kid.n)), kid.n.kind})
		}
	default:
		return nil, false
	}
	return all, true
}

// diffElements returns nil unless the change is easier to read by its elements.
func diffElements(c Change, before, after side) *Elements {
	old, oldOK := before.elements()
	next, nextOK := after.elements()
	if !oldOK || !nextOK || before.n.kind != after.n.kind {
		return nil
	}

	isShortList := before.n.kind == list && len(c.Old)+len(c.New) <= shortChange
	if isShortList || max(len(old), len(next)) == 1 {
		return nil
	}

	// Equal ends are set aside first, so that of several equal elements the right ones count as changed.
	head := 0
	for head < min(len(old), len(next)) && old[head] == next[head] {
		head++
	}
	tail := 0
	for head+tail < min(len(old), len(next)) && old[len(old)-1-tail] == next[len(next)-1-tail] {
		tail++
	}
	old = old[head : len(old)-tail]
	next = next[head : len(next)-tail]

	removed, stayBefore := subtract(old, next, "-", head)
	added, stayAfter := subtract(next, old, "+", head)
	e := &Elements{Summary: fmt.Sprint(head+len(stayAfter)+tail, " unchanged"), Lines: append(removed, added...)}
	if !slices.Equal(stayBefore, stayAfter) {
		e.Summary += ", in a new order"
	}
	return e
}

// subtract returns a line for each element of from that other lacks, and the remaining elements. offset is the number
// of elements before from.
func subtract(from, other []element, sign string, offset int) (lines []string, rest []element) {
	count := make(map[element]int, len(other))
	for _, e := range other {
		count[e]++
	}

	for i, e := range from {
		if count[e] > 0 {
			count[e]--
			rest = append(rest, e)
		} else {
			lines = append(lines, fmt.Sprintf("%s [%d] %s", sign, offset+i+1, e.text))
		}
	}
	return lines, rest
}
