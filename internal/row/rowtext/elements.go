package rowtext

import (
	"cmp"
	"fmt"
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
	// Summary counts the elements that stay.
	Summary string
	// Lines has the removed elements with their old positions, and then the added ones with their new positions, all
	// counted from 1. An element that moves is in both. If a long message is edited, the last lines have the
	// fields that differ instead, at the message's new position.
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

	hunks := findHunks(old, next)
	showsQuotes := kind == list && hasTextAndOtherKinds(slices.Concat(old, next))
	var partners map[int]int
	if kind == list && strings.Count(c.Field, "[") < maxNesting {
		partners = findPartners(before, after, old, next, hunks)
	}

	unchanged := len(old)
	var removed, added, edited []string
	for _, h := range hunks {
		unchanged -= h.End - h.Start
		replaced, replacing := editsIn(h, partners)

		for i := h.Start; i < h.End; i++ {
			if _, isEdited := slices.BinarySearch(replaced, i); !isEdited {
				removed = append(removed, elementLine("-", i, before, old[i], showsQuotes))
			}
		}
		for i := h.ReplStart; i < h.ReplEnd; i++ {
			if _, isEdited := slices.BinarySearch(replacing, i); !isEdited {
				added = append(added, elementLine("+", i, after, next[i], showsQuotes))
			}
		}
		for i, at := range replacing {
			if old[replaced[i]] == next[at] { // only in a hunk that is not the shortest
				unchanged++
				continue
			}
			path := fmt.Sprintf("%s[%d].", c.Field, at+1)
			edited = append(edited, editLines(path, before.kid(replaced[i]), after.kid(at))...)
		}
	}
	return &Elements{Summary: fmt.Sprint(unchanged, " unchanged"), Lines: slices.Concat(removed, added, edited)}
}

// hasTextAndOtherKinds reports whether a string could be mistaken for another value, as "1" for 1 in a ListValue.
func hasTextAndOtherKinds(all []element) bool {
	isText := func(e element) bool { return e.kind == quoted }
	isOther := func(e element) bool { return e.kind != quoted }
	return slices.ContainsFunc(all, isText) && slices.ContainsFunc(all, isOther)
}

// longMessages returns the indexes of the long messages among elements[start:end], which are those of list.
func longMessages(list side, elements []element, start, end int) (indexes []int) {
	for i := start; i < end; i++ {
		if list.kid(i).showsMembers() && len(elements[i].text) > 2*shortChange {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// elementLine returns the line for e, which is element i of s.
func elementLine(sign string, i int, s side, e element, showsQuotes bool) string {
	if showsQuotes {
		kid := s.kid(i)
		e.text = string(appendJSON(nil, kid.hide(kid.n)))
	}
	return fmt.Sprintf("%s [%d] %s", sign, i+1, e.text)
}

// editLines returns the fields that differ between two messages.
func editLines(path string, before, after side) (lines []string) {
	for _, c := range diffMembers(nil, path, before, after) {
		lines = append(lines, strings.Split("~ "+c.Text("  "), "\n")...)
	}
	return lines
}
