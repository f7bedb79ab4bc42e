package index

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"
	"unsafe"

	"github.com/typedfold/fold/internal/row/resident"
	"github.com/typedfold/fold/runtime/store"
)

// This file sorts a table's rows by key. Cache misses decide how long that takes.

// span is a row's place in a buffer that holds all places. It has no pointers, so the collector ignores it.
type span struct {
	head      uint64 // the eight bytes that are being compared
	at        int
	size, row uint32
}

func (s span) in(text []byte) []byte { return text[s.at:][:s.size] }

// itemsByKey returns the items of the list by key, in order.
func (l *Lists) itemsByKey() []item {
	rows := l.from.Rows()
	// Rows that are visited by address cost few cache misses. In the order of their hashes, each costs two.
	slices.SortFunc(rows, func(a, b *resident.Entry) int {
		return cmp.Compare(uintptr(unsafe.Pointer(a)), uintptr(unsafe.Pointer(b)))
	})
	spans, text := l.places(rows)
	sortSpans(spans, text, len(l.table.prefix))

	// Neighbors share a block, so that a reader finds them close together. One place keeps its whole block alive.
	const blockBytes = 1024
	var block strings.Builder
	items := make([]item, len(spans))
	for i, s := range spans {
		if block.Cap()-block.Len() < int(s.size) {
			block.Reset()
			block.Grow(max(blockBytes, int(s.size)))
		}
		block.Write(s.in(text))
		items[i] = item{block.String()[block.Len()-int(s.size):], rows[s.row]}
	}
	return items
}

// places returns the places of the rows, in one buffer.
func (l *Lists) places(rows []*resident.Entry) (spans []span, text []byte) {
	const sample = 256 // rows from which the size of the buffer is estimated
	spans = make([]span, len(rows))
	for i, row := range rows {
		if i == sample {
			const longestMean = 128 // a few long keys must not make the estimate huge
			text = slices.Grow(text, min(len(text)/sample+2, longestMean)*len(rows))
		}
		at := len(text)
		text = l.from.AppendKey(text, row)
		spans[i] = span{at: at, size: uint32(len(text) - at), row: uint32(i)}
	}
	store.Ordered(text)
	return spans, text
}

// sortSpans sorts places that agree in their first bytes, by eight bytes at a time. It pads a place with zeros. That
// keeps the order, since a place neither ends in a zero nor has two in a row.
func sortSpans(spans []span, text []byte, agreed int) {
	for i := range spans {
		var head [8]byte
		place := spans[i].in(text)
		copy(head[:], place[min(agreed, len(place)):])
		spans[i].head = binary.BigEndian.Uint64(head[:])
	}
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.head, b.head) })
	for len(spans) > 0 {
		n := 1
		for n < len(spans) && spans[n].head == spans[0].head {
			n++
		}
		if n > 1 && spans[0].head != 0 {
			sortSpans(spans[:n], text, agreed+8)
		}
		spans = spans[n:]
	}
}
