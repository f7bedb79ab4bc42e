package infer

import (
	"bytes"
	"maps"
	"slices"

	"github.com/typedfold/fold/internal/row/keyenc"
)

// idTypes are the types of variables that match no word, so that a literal can share their place.
var idTypes = []keyenc.Image{{Enc: keyenc.EncDecimal, Kind: keyenc.KindInt64}, {Enc: keyenc.EncUUID, Kind: keyenc.KindUUID}}

// splitWords gives a key such as user.count a table of its own if the other keys end in numbers or UUIDs and hold objects.
// It returns the new tables, followed by t.
func (t *table) splitWords() (tables []*table) {
	i := len(t.pattern) - 1
	if t.pattern[i].literal != "" || t.pattern[i].tail {
		return []*table{t}
	}
	isWord := func(r *row) bool {
		return r.kind&(kindObject|kindBroken|kindNull) == 0 && !isValue(r.tokens[i]) && canBeLiteral(r.tokens[i], i)
	}
	words, ids := partition(t.rows, isWord)
	groups := groupBy(words, i)
	if len(groups) == 0 || len(groups) > min(len(ids), maxLiterals) || !most(ids, is(kindObject)) {
		return []*table{t}
	}
	for _, id := range idTypes {
		if every(ids, func(r *row) bool { return id.Contains(r.tokens[i]) }) {
			t.rows, t.pattern[i].kind = ids, id.Kind
			for _, word := range slices.Sorted(maps.Keys(groups)) {
				tables = append(tables, &table{pattern: t.pattern[:i].with(segment{literal: word}), rows: groups[word]})
			}
		}
	}
	return append(tables, t)
}

// rowsToType returns the rows that decide the type of the values. It leaves out the broken ones, and if typed is set, all
// rare ones. The check reports them.
func (t *table) rowsToType(typed bool) []*row {
	rare, usual := partition(t.rows, is(rareKinds(t.rows)))
	sound, _ := partition(rare, isSound)
	if typed || len(sound) == 0 {
		return usual
	}
	t.note("%d of %d values, such as that of %.100s, are unlike the others; --typed rejects them and keeps the others' type",
		len(sound), len(t.rows), sound[0].Key)
	return append(usual, sound...)
}

// rareKinds returns the kinds of values that are exceptions in a table of JSON documents.
func rareKinds(rows []*row) (rare kind) {
	documents := count(rows, is(kindObject|kindArray))
	onlyCut := every(rows, func(r *row) bool { return r.cut || r.kind&(kindNull|kindObject|kindArray) != 0 })
	if onlyCut || count(rows, is(kindBroken)) <= documents {
		rare |= kindBroken
	}
	if documents >= 3 && count(rows, is(kindText|kindBinary)) <= max(1, documents/10) {
		rare |= kindText | kindBinary
	}
	if other := kindBool | kindNumber | kindString | kindArray; count(rows, is(other)) <= count(rows, is(kindObject))/20 {
		rare |= other
	}
	return rare
}

// isSound reports whether a rare value among JSON documents looks intended.
func isSound(r *row) bool {
	const gzip, zstd = "\x1f\x8b", "\x28\xb5\x2f\xfd"
	switch r.kind {
	case kindBinary:
		return bytes.HasPrefix(r.Value, []byte(gzip)) || bytes.HasPrefix(r.Value, []byte(zstd))
	case kindText:
		return metaWord.MatchString(r.tokens[len(r.tokens)-1])
	}
	return r.kind != kindBroken
}
