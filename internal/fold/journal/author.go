package journal

import (
	"slices"
	"strings"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// AuthorMatches reports whether text selects an author. If it is the whole label of an author anywhere in the journal,
// it selects only that one, and otherwise all that contain it. The empty text selects all.
func (h *History) AuthorMatches(author, text string) bool {
	if h.authors[text] {
		return author == text
	}
	return strings.Contains(author, text)
}

// lastRun returns the indexes of the first and the last of a key's changes that By selects: the writer's last one up to
// Until, and those before it that no other writer's change interrupts. ok is false if there is none.
func (h *History) lastRun(s Selection, changes []*Change) (first, last int, ok bool) {
	for i, c := range slices.Backward(changes) {
		past := s.Until != protocol.Point{} && s.Until.Before(c.At)
		switch {
		case past, c.Op == kv.OpAgedOut:
		case h.AuthorMatches(c.Author, s.By):
			first, last, ok = i, max(last, i), true
		case ok:
			return first, last, true
		}
	}
	return first, last, ok
}

// authorsOf returns the distinct authors of changes. An expiry has none.
func authorsOf(changes []*Change) (authors []string) {
	for _, c := range changes {
		if c.Op != kv.OpAgedOut {
			authors = append(authors, c.Author)
		}
	}
	slices.Sort(authors)
	return slices.Clone(slices.Compact(authors))
}
