package rowtext

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// This file compares two lists by their elements, and two texts by their lines.

// shortChange is the length up to which an old and a new list are easier to read whole.
const shortChange = 72

// maxNesting bounds the lists within lists that are compared. Each level reads its elements again.
const maxNesting = 4

// Elements is the difference between two lists, or two texts of several lines.
type Elements struct {
	// Summary counts the elements that stay, and says if their order changes.
	Summary string
	// Lines has the removed elements and then the added ones, each with its sign and its position from 1. If a long
	// message replaces another, it has the fields that differ instead.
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
	case s.n == nil:
	case s.secret():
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
	kind := cmp.Or(before.n, after.n).kind
	if !oldOK || !nextOK || kind != cmp.Or(after.n, before.n).kind {
		return nil
	}

	isShortList := kind == list && len(c.Old)+len(c.New) <= shortChange
	isOneLine := kind == quoted && max(len(old), len(next)) == 1
	if isShortList || isOneLine {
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

	removed, stayBefore := subtract(old, next, head)
	added, stayAfter := subtract(next, old, head)
	e := &Elements{Summary: fmt.Sprint(head+len(stayAfter)+tail, " unchanged")}
	if !slices.Equal(stayBefore, stayAfter) {
		e.Summary += ", in a new order"
	}

	var edited []string
	if kind == list && strings.Count(c.Field, "[") < maxNesting {
		edited = diffReplaced(c.Field, before, after, removed, added)
	}
	e.Lines = slices.Concat(elementLines("-", removed), elementLines("+", added), edited)
	return e
}

// oddElement is an element that only one side has.
type oddElement struct {
	text     string
	at       int // its index
	follows  int // the number of common elements before it
	isEdited bool
}

// subtract returns the elements of from that other lacks, and the remaining ones. offset is the number of elements
// before from.
func subtract(from, other []element, offset int) (odd []oddElement, rest []element) {
	count := make(map[element]int, len(other))
	for _, e := range other {
		count[e]++
	}

	for i, e := range from {
		if count[e] > 0 {
			count[e]--
			rest = append(rest, e)
		} else {
			odd = append(odd, oddElement{text: e.text, at: offset + i, follows: offset + len(rest)})
		}
	}
	return odd, rest
}

// diffReplaced returns the fields that differ where long messages take the place of as many others, and marks those
// messages as edited.
func diffReplaced(path string, before, after side, removed, added []oddElement) (lines []string) {
	replaced := longMessagesByGap(before, removed)
	replacing := longMessagesByGap(after, added)

	for _, gap := range slices.Sorted(maps.Keys(replaced)) {
		if len(replaced[gap]) != len(replacing[gap]) {
			continue
		}

		for i, old := range replaced[gap] {
			next := replacing[gap][i]
			old.isEdited = true
			next.isEdited = true

			prefix := fmt.Sprintf("%s[%d].", path, next.at+1)
			for _, c := range diffMembers(nil, prefix, before.kid(old.at), after.kid(next.at)) {
				lines = append(lines, strings.Split("~ "+c.Text("  "), "\n")...)
			}
		}
	}
	return lines
}

// longMessagesByGap groups the long messages among odd by the number of common elements before them.
func longMessagesByGap(list side, odd []oddElement) map[int][]*oddElement {
	gaps := map[int][]*oddElement{}
	for i, e := range odd {
		if list.kid(e.at).showsMembers() && len(e.text) > 2*shortChange {
			gaps[e.follows] = append(gaps[e.follows], &odd[i])
		}
	}
	return gaps
}

func elementLines(sign string, odd []oddElement) (lines []string) {
	for _, e := range odd {
		if !e.isEdited {
			lines = append(lines, fmt.Sprintf("%s [%d] %s", sign, e.at+1, e.text))
		}
	}
	return lines
}
