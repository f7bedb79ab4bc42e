// Package journal keeps the values that a fold has replaced, and plans and writes reverts from them.
//
// A journal is a folder of segment files beside the store, so that no export has it. A segment is a header record and then one
// record for each commit, which is written before the commit. The store counts those commits in a meta record.
package journal

import (
	"encoding/binary"
	"hash/crc32"
	"iter"
	"strings"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Entry is one change of a key.
type Entry struct {
	Key string
	// Op is OpAgedOut if retention removed the row.
	Op kv.Op
	// At has the revision after the cursor and the local time if the watch did not deliver the change, unless a peer
	// has sent it.
	At   protocol.Moment
	Skip protocol.Skip
	// Repaired reports whether an audit, a repair or a peer's page made the change. Rejected reports whether the table
	// rejected the put.
	Repaired, Rejected bool
	// Old is the last accepted row before. OldRejected is true if the key's newest value was rejected then.
	Old         Value
	OldRejected bool
	// Drops is true if the table loses a row when its value ages out.
	Drops bool
	// OldErased is true for a Repaired entry whose Old is left out, since the key may have had a purge marker.
	OldErased bool
	// Author names the writer. It is empty if the write had no label.
	Author string
	// Batch is zero for a single write, and for one that a revert may undo without its batch.
	Batch Batch
}

// Batch is an atomic batch.
type Batch struct {
	// First is the revision of its first message, and Len the number of its messages, or 0 if unknown.
	First uint64
	Len   uint16
	// Bound is the number of its rows that belong together, or 0 if unknown.
	Bound uint16
}

// BatchOf returns Entry.Batch for an update.
func BatchOf(u *kv.Update) Batch {
	place, revision := uint64(u.BatchSeq), u.Version.Seq()
	if place == 0 || place > revision || u.Loose || u.BatchLen == 1 || u.BatchBound == 1 {
		return Batch{}
	}
	return Batch{First: revision - place + 1, Len: u.BatchLen, Bound: u.BatchBound}
}

// Revision returns the revision that names the batch: the last, as its commit has returned, or the first if its length
// is unknown. It is 0 for the zero Batch.
func (b Batch) Revision() uint64 { return b.First + uint64(max(b.Len, 1)) - 1 }

// erases reports whether the key's earlier entries must go.
func (e *Entry) erases() bool { return Erases(e.Op) || e.OldErased }

// AssumePurge makes the entry of a secret erase the key's earlier values, since the node may have missed a purge marker before it.
// It uses the two forms of such an entry that earlier releases read.
func (e *Entry) AssumePurge() {
	switch {
	case e.erases():
	case e.Repaired || e.Op == kv.OpPut:
		e.Repaired, e.OldErased = true, true
	default:
		e.Op = kv.OpPurge
	}
}

// Unmarked reports whether an audit or a repair removed the row, as they do after a purge of the stream.
func (e *Entry) Unmarked() bool { return e.Repaired && e.Op == kv.OpDelete }

// Value is a row. The zero value is none.
type Value struct {
	Exists      bool
	Bytes       []byte
	ContentType string
	Written     protocol.Moment
	TTL         time.Duration
}

// state is what holds after a record.
type state struct {
	protocol.JournalPosition
	unixNano int64 // of the latest change
	skip     protocol.Skip
	repairs  bool // the last commit was part of a repair
}

func (s *state) head() protocol.Moment {
	return protocol.Moment{Revision: s.Cursor, UnixNano: s.unixNano}
}

// record is stored as its length and CRC-32C in four bytes each, the state, and the body: a header's JSON or a commit's entries.
type record struct {
	state
	body []byte
	end  int // its end in the segment
}

const recordPrefix = 8

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

func appendRecord(b []byte, s *state, body []byte) []byte {
	start := len(b)
	b = append(b, make([]byte, recordPrefix)...)
	b = appendNumbers(b, s.Commit, s.Cursor, uint64(s.Log), uint64(s.unixNano))
	b = append(appendSkip(b, s.skip, s.repairs), body...)
	rest := b[start+recordPrefix:]
	binary.LittleEndian.PutUint32(b[start:], uint32(len(rest)))
	binary.LittleEndian.PutUint32(b[start+4:], checksum(rest))
	return b
}

// records returns a segment's records, up to one that is incomplete or damaged.
func records(data []byte) (all []record) {
	for at := 0; len(data)-at > recordPrefix; {
		size, rest := uint64(binary.LittleEndian.Uint32(data[at:])), data[at+recordPrefix:]
		if size == 0 || size > uint64(len(rest)) || checksum(rest[:size]) != binary.LittleEndian.Uint32(data[at+4:]) {
			break
		}
		at += recordPrefix + int(size)
		d, r := decoder(rest[:size]), record{end: at}
		r.Commit, r.Cursor, r.Log, r.unixNano = d.number(), d.number(), int64(d.number()), int64(d.number())
		r.skip, r.repairs = d.skip()
		r.body = d
		all = append(all, r)
	}
	return all
}

const (
	flagRepaired = 1 << iota
	flagRejected
	flagOld
	flagOldRejected
	flagDrops
	flagRepairedWithOld
)

// An entry's batch is stored in three fields of 16 bits above the flags, which earlier versions ignore.
const (
	shiftPlace = 8 + 16*iota
	shiftLen
	shiftBound
)

func batchFields(e *Entry) uint64 {
	if e.Batch.First == 0 {
		return 0
	}
	place := e.At.Revision - e.Batch.First + 1
	return place<<shiftPlace | uint64(e.Batch.Len)<<shiftLen | uint64(e.Batch.Bound)<<shiftBound
}

func batchIn(flags, revision uint64) Batch {
	place := uint64(uint16(flags >> shiftPlace))
	if place == 0 {
		return Batch{}
	}
	return Batch{First: revision - place + 1, Len: uint16(flags >> shiftLen), Bound: uint16(flags >> shiftBound)}
}

func flag(set bool, f uint64) uint64 {
	if set {
		return f
	}
	return 0
}

// An author is stored as an entry without a revision, whose key is authorPrefix and the label. It applies to the
// following entries of its record. Earlier versions take it for a change before any point in time, so they pass over
// it, and keep it when they rewrite a file. No key begins with a space.
const authorPrefix = " "

// body is the body of a commit's record while it is built.
type body struct {
	bytes  []byte
	author string // of the last entry
}

func (b *body) reset() { b.bytes, b.author = b.bytes[:0], "" }

func (b *body) add(e *Entry) {
	if e.Author != b.author {
		b.bytes, b.author = appendEntry(b.bytes, &Entry{Key: authorPrefix + e.Author}), e.Author
	}
	b.bytes = appendEntry(b.bytes, e)
}

func appendEntry(b []byte, e *Entry) []byte {
	flags := flag(e.Repaired, flagRepaired) | flag(e.Rejected, flagRejected) | flag(e.Old.Exists, flagOld) |
		flag(e.OldRejected, flagOldRejected) | flag(e.Drops, flagDrops) | flag(e.Repaired && !e.OldErased, flagRepairedWithOld)
	b = appendNumbers(b, uint64(e.Op), flags|batchFields(e), e.At.Revision, uint64(e.At.UnixNano))
	b = appendText(appendSkip(b, e.Skip, false), e.Key)
	if e.Old.Exists {
		b = appendNumbers(b, e.Old.Written.Revision, uint64(e.Old.Written.UnixNano), uint64(e.Old.TTL))
		b = appendText(appendText(b, e.Old.ContentType), e.Old.Bytes)
	}
	return b
}

// entries yields the entries of a commit. Their values alias it.
func (r *record) entries() iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		author := ""
		for d := decoder(r.body); len(d) > 0; {
			e, flags := Entry{Op: kv.Op(d.number()), Author: author}, d.number()
			e.Repaired, e.Rejected = flags&flagRepaired != 0, flags&flagRejected != 0
			e.OldRejected, e.Drops = flags&flagOldRejected != 0, flags&flagDrops != 0
			e.OldErased = e.Repaired && flags&(flagRepairedWithOld|flagOld) == 0 // an earlier version clears the former when it rewrites a file
			e.At = d.moment()
			e.Batch = batchIn(flags, e.At.Revision)
			e.Skip, _ = d.skip()
			e.Key = string(d.text())
			if flags&flagOld != 0 {
				e.Old = Value{Exists: true, Written: d.moment(), TTL: time.Duration(d.number()), ContentType: string(d.text()), Bytes: d.text()}
			}
			if label, ok := strings.CutPrefix(e.Key, authorPrefix); ok && e.At.Revision == 0 {
				author = label
			} else if !yield(e) {
				return
			}
		}
	}
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendText[T string | []byte](b []byte, text T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(text))), text...)
}

// The flags before a skip. Earlier versions read either as an open skip, so they restore less.
const (
	flagSkipOpen = 1 << iota
	flagRepairs
)

func appendSkip(b []byte, s protocol.Skip, repairs bool) []byte {
	flags := flag(s.Open, flagSkipOpen) | flag(repairs, flagRepairs)
	if flags == 0 {
		return append(b, 0)
	}
	return appendNumbers(b, flags, s.After.Revision, uint64(s.After.UnixNano))
}

// decoder reads bytes whose checksum matched. Past their end it returns zeros.
type decoder []byte

func (d *decoder) number() uint64 {
	n, size := binary.Uvarint(*d)
	if size <= 0 {
		size = len(*d)
	}
	*d = (*d)[size:]
	return n
}

func (d *decoder) text() []byte {
	n := d.number()
	n = min(n, uint64(len(*d)))
	text := (*d)[:n:n]
	*d = (*d)[n:]
	return text
}

func (d *decoder) moment() protocol.Moment {
	return protocol.Moment{Revision: d.number(), UnixNano: int64(d.number())}
}

func (d *decoder) skip() (s protocol.Skip, repairs bool) {
	flags := d.number()
	if flags != 0 {
		s = protocol.Skip{Open: flags&flagSkipOpen != 0, After: d.moment()}
	}
	return s, flags&flagRepairs != 0
}
