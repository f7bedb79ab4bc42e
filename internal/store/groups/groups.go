// Package groups lets a store find index entries by their first tokens, without a seek.
//
// A group is the entries of one index that begin with the same tokens: a unique value, or a host. A fold lists the indexes that
// it reads this way in the record at Key. A store with a row file then keeps the members of each group in that file.
package groups

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/typedfold/fold/runtime/store"
)

// Key is the store key of the List. It has the form of an index mark, so a release that does not know it removes it.
const Key = string(store.SpaceMeta) + "." + store.MetaIndex + "(groups).0000000000000000"

// Index describes the entries of one index. An entry is Prefix, Fields tokens that each end in 0x00, and the rest of its row's key.
type Index struct {
	Prefix []byte
	// Rows is what precedes that rest in the row's store key.
	Rows []byte
	// Tokens is how many of the tokens name the group.
	Tokens, Fields uint8
}

// List holds the indexes that have groups, sorted by their prefix.
type List []Index

// Record returns the list as it is stored. That is empty for an empty list.
func (l List) Record() (record []byte) {
	for _, ix := range l {
		record = append(record, ix.Tokens, ix.Fields)
		for _, text := range [][]byte{ix.Prefix, ix.Rows} {
			record = append(binary.AppendUvarint(record, uint64(len(text))), text...)
		}
	}
	return record
}

// Parse returns the list in a record, or nil if the record is malformed. Without a list, lookups are only slower.
func Parse(record []byte) (l List) {
	for rest := bytes.Clone(record); len(rest) > 0; {
		if len(rest) < 2 || rest[0] > rest[1] {
			return nil
		}
		ix := Index{Tokens: rest[0], Fields: rest[1]}
		rest = rest[2:]
		for _, text := range []*[]byte{&ix.Prefix, &ix.Rows} {
			length, size := binary.Uvarint(rest)
			if size <= 0 || length == 0 || length > uint64(len(rest)-size) {
				return nil
			}
			*text, rest = rest[size:][:length:length], rest[size:][length:]
		}
		l = append(l, ix)
	}
	if !slices.IsSortedFunc(l, func(a, b Index) int { return bytes.Compare(a.Prefix, b.Prefix) }) {
		return nil
	}
	return l
}

// Find returns the index of a store key, and the beginning of the key that names its group. The index is nil for any other key.
func (l List) Find(key []byte) (ix *Index, group []byte) {
	if len(l) == 0 || len(key) == 0 || key[0] != byte(store.SpaceIndex) {
		return nil, nil
	}
	after, _ := slices.BinarySearchFunc(l, key, func(ix Index, key []byte) int { return bytes.Compare(ix.Prefix, key) })
	if after == 0 || !bytes.HasPrefix(key, l[after-1].Prefix) {
		return nil, nil
	}
	ix = &l[after-1]
	end, ok := skip(key, len(ix.Prefix), int(ix.Tokens))
	if !ok {
		return nil, nil
	}
	return ix, key[:end]
}

// skip returns the position after some tokens that begin at from, or false if there are fewer.
func skip(text []byte, from, tokens int) (int, bool) {
	for range tokens {
		length := bytes.IndexByte(text[from:], 0)
		if length < 0 {
			return 0, false
		}
		from += length + 1
	}
	return from, true
}

// Ref refers to a row by those 48 bits of the hash of its store key that say where the row file has it. Two rows may have the
// same Ref, and then neither is found by it.
type Ref uint64

const refBytes = 6

// RefOf returns the Ref of a row's store key.
func RefOf(key []byte) Ref { return Ref(xxhash.Sum64(key) &^ 0xFFFF_0000) }

// A Member is an entry of a group. It is encoded as its Ref, then its tokens.
type Member struct {
	Row Ref
	// Tokens are those that follow the group's, each with its 0x00.
	Tokens []byte
}

// AppendMember appends an entry whose first bytes name its group. It returns false if the entry is truncated.
func (ix *Index) AppendMember(members, entry []byte, group int) ([]byte, bool) {
	end, ok := skip(entry, group, int(ix.Fields-ix.Tokens))
	if !ok {
		return members, false
	}
	ref := RefOf(append(append(make([]byte, 0, 256), ix.Rows...), entry[end:]...))
	members = binary.LittleEndian.AppendUint16(binary.LittleEndian.AppendUint32(members, uint32(ref>>32)), uint16(ref))
	return append(members, entry[group:end]...), true
}

// Next splits off the first of some members, each of which has so many tokens.
func Next(members []byte, tokens int) (m Member, rest []byte) {
	end, _ := skip(members, refBytes, tokens)
	m.Row = Ref(binary.LittleEndian.Uint32(members))<<32 | Ref(binary.LittleEndian.Uint16(members[4:]))
	m.Tokens = members[refBytes:end]
	return m, members[end:]
}

// File reads a store as it was at commit asOf, for the keys that have not changed since. If ok is false, the store must be asked.
type File interface {
	// Members fills v with the members of a group, in the order of their entries. It leaves v empty if there are none.
	Members(group []byte, asOf uint64, v *store.Value) (ok bool)
	// Row fills v with a row's record, and returns its store key, which is valid as long as v. It leaves v empty if the record is
	// too large for the file.
	Row(ref Ref, asOf uint64, v *store.Value) (key []byte, ok bool)
}

// Source is a store or a snapshot that may have a row file.
type Source interface {
	// Groups returns the file, or nil, and the commit to read at. A read succeeds only if its key has not changed since that commit,
	// so all that succeed see one state.
	Groups() (f File, asOf uint64)
}
