package index

import (
	"bytes"
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Twin is a row that has the same patterns as another in an index, and whose key differs only in how it spells them.
// A match always returns the same one of the two first.
type Twin struct {
	Key string
	// Field is the first key field that differs, and Spelling is the twin's value of it.
	Field    *schema.IndexField
	Spelling string
	// Stored is false for a row that was passed to Twins.Add.
	Stored bool
}

// Twins finds the twins of new rows, in a store and among each other. It is for one goroutine.
type Twins struct {
	table   *Table
	scratch rowcodec.Scratch
	set     entrySet
	added   map[string]string // the keys of the new rows, by their entries without the loose segments
}

// NewTwins returns nil if the table's rows can't have twins. x may be nil.
func NewTwins(x *Table) *Twins {
	if x == nil {
		return nil
	}
	for i := range x.list {
		for segment := range x.codec.Schema.Pattern {
			if x.loose(&x.list[i], segment) != nil {
				return &Twins{table: x, added: map[string]string{}}
			}
		}
	}
	return nil
}

// loose returns the field of a key's segment if it is a pattern of ix that keys may spell in any way, and otherwise nil.
func (x *Table) loose(ix *index, segment int) *schema.IndexField {
	t := x.codec.Schema
	v := t.Pattern[segment].Var
	if v < 0 || t.Vars[v].Spelling != schema.MatchExact {
		return nil
	}
	for i := ix.exact; i < len(ix.Fields); i++ {
		if ix.Fields[i].Name == t.Vars[v].Name {
			return &ix.Fields[i]
		}
	}
	return nil
}

// Prefix returns the whole tokens with which key and all its twins begin.
func (t *Twins) Prefix(key string) string {
	tokens := strings.SplitAfter(key, ".")
	for segment := range t.table.codec.Schema.Pattern {
		for i := range t.table.list {
			if t.table.loose(&t.table.list[i], segment) != nil {
				return strings.Join(tokens[:segment], "")
			}
		}
	}
	return ""
}

// Add records the new row that op writes, and returns its twins. g is nil if there is no store to search.
func (t *Twins) Add(g store.Getter, op *kv.BatchOp) (twins []Twin, _ error) {
	for search := range t.searches(op) {
		identity := search.identity()
		if other, ok := t.added[identity]; ok {
			twins = search.appendTwin(twins, op.Key, other, false)
		}
		t.added[identity] = op.Key
		if g == nil {
			continue
		}
		stored, err := search.keysIn(g)
		if err != nil {
			return nil, err
		}
		for _, other := range stored {
			twins = search.appendTwin(twins, op.Key, other, true)
		}
	}
	return twins, nil
}

// Among returns the twins of op's row among those that were passed to Add.
func (t *Twins) Among(op *kv.BatchOp) (twins []Twin) {
	for search := range t.searches(op) {
		if other, ok := t.added[search.identity()]; ok {
			twins = search.appendTwin(twins, op.Key, other, false)
		}
	}
	return twins
}

// searches yields a search for each entry of op's row that may have twins.
func (t *Twins) searches(op *kv.BatchOp) iter.Seq[*twinSearch] {
	return func(yield func(*twinSearch) bool) {
		row := rowcodec.Row{Exists: true, Value: op.Value, ContentType: op.Put.ContentType}
		t.table.entries(&t.set, &t.scratch, op.Key, &row)
		for i := range t.set.len() {
			if search, ok := t.table.searchFor(t.set.at(i)); ok && !yield(&search) {
				return
			}
		}
	}
}

// twinSearch looks for the entries that differ from one only in loose segments.
type twinSearch struct {
	table    *Table
	tuple    []byte               // the entry up to the row's key
	first    int                  // the position in the key pattern of the first segment that entries hold
	segments [][]byte             // of the row's key, from first on
	loose    []*schema.IndexField // for each of those
}

// searchFor returns false if the index of entry has no loose segment.
func (x *Table) searchFor(entry []byte) (s twinSearch, ok bool) {
	ix := &x.list[slices.IndexFunc(x.list, func(ix index) bool { return bytes.HasPrefix(entry, ix.prefix) })]
	n, _ := ix.tupleLen(entry) // it was just built
	s = x.looseSearch(ix)
	s.tuple = entry[:n:n]
	s.segments = s.split(entry)
	return s, s.hasLoose()
}

// looseSearch returns the part of a search that is the same for all entries of an index.
func (x *Table) looseSearch(ix *index) twinSearch {
	key := x.codec.Schema.Pattern
	s := twinSearch{table: x, first: slices.IndexFunc(key, func(t schema.Token) bool { return t.Var >= 0 })}
	for segment := s.first; segment >= 0 && segment < len(key); segment++ {
		s.loose = append(s.loose, x.loose(ix, segment))
	}
	return s
}

func (s *twinSearch) hasLoose() bool {
	return slices.ContainsFunc(s.loose, func(f *schema.IndexField) bool { return f != nil })
}

// split returns the segments of an entry's key. A tail is one segment.
func (s *twinSearch) split(entry []byte) [][]byte {
	return bytes.SplitN(entry[len(s.tuple):], []byte{0}, len(s.loose))
}

// identity returns a text that only twins share.
func (s *twinSearch) identity() string {
	text := slices.Clone(s.tuple)
	for i, segment := range s.segments {
		if s.loose[i] == nil {
			text = append(append(text, segment...), 0)
		}
	}
	return string(text)
}

// keysIn returns the keys of the stored twins. It takes a few seeks for each spelling, however many rows share the tuple.
func (s *twinSearch) keysIn(g store.Getter) (keys []string, err error) {
	it, err := g.Iter(store.WithPrefix(s.tuple))
	if err != nil {
		return nil, err
	}
	for more := it.Next(); more; {
		if next := s.skipTo(it.Key()); next != nil {
			more = it.SeekTo(next)
			continue
		}
		keys = append(keys, s.table.rowKey(it.Key(), len(s.tuple)))
		more = it.Next()
	}
	return keys, cmp.Or(it.Err(), it.Close())
}

// skipTo returns nil for the entry of a twin. Otherwise it returns the next place at which one can be.
func (s *twinSearch) skipTo(entry []byte) []byte {
	at := len(s.tuple)
	for i, segment := range s.split(entry) {
		switch order := bytes.Compare(segment, s.segments[i]); {
		case order == 0 || s.loose[i] != nil:
			at += len(segment) + 1
		case order < 0:
			return slices.Concat(entry[:at], s.segments[i])
		default:
			return slices.Concat(entry[:at], []byte{0xFF})
		}
	}
	return nil
}

// appendTwin appends the row at other, unless that is key itself.
func (s *twinSearch) appendTwin(twins []Twin, key, other string, stored bool) []Twin {
	t := s.table.codec.Schema
	for i, loose := range s.loose {
		if loose == nil {
			continue
		}
		f := field{bound: &t.Vars[t.Pattern[s.first+i].Var], segment: s.first + i}
		ours, _ := f.fromKey(key) // keys with entries are valid
		theirs, _ := f.fromKey(other)
		if ours != theirs {
			return append(twins, Twin{Key: other, Field: loose, Spelling: theirs.text, Stored: stored})
		}
	}
	return twins
}

// Between returns the row at other as a twin of the row at key.
func (t *Twins) Between(key, other string) (Twin, bool) {
	x := t.table
	for i := range x.list {
		search := x.looseSearch(&x.list[i])
		if twins := search.appendTwin(nil, key, other, true); len(twins) > 0 {
			return twins[0], true
		}
	}
	return Twin{}, false
}

// Stored returns the keys of the twins that op's row has in g. A delete has those of a row at its key.
func (t *Twins) Stored(g store.Getter, op *kv.BatchOp) (keys []string, err error) {
	var twins []Twin
	if op.Kind == kv.BatchDelete {
		twins, err = t.OfKey(g, op.Key)
	} else {
		twins, err = t.Add(g, op)
		clear(t.added)
	}
	for _, twin := range twins {
		keys = append(keys, twin.Key)
	}
	return keys, err
}

// Identity returns a text that two tables share if they have the same indexes for finding duplicates and twins. It is
// "" if the table has none. x may be nil.
func (x *Table) Identity() string {
	var spaces []string
	for i := 0; x != nil && i < len(x.list); i++ {
		if search := x.looseSearch(&x.list[i]); x.list[i].Unique || search.hasLoose() {
			spaces = append(spaces, x.prefix+x.list[i].space)
		}
	}
	slices.Sort(spaces)
	return strings.Join(spaces, " ")
}
