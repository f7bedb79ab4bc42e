package pebblestore

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
)

// The chain detects lost batches. Batch n sets link n and deletes link n-1, except that batch 1
// sets link 0, the root, which stays. An intact store therefore has two links: the root and the
// last. If any Pebble file loses earlier batches, a stale link remains or the root is missing.
//
// A link's value is a random number that the store draws when it opens. Together with n it identifies the store's content, also
// among copies of the store and after a crash has lost batch n. Older builds ignore the value, and write none.
//
// Links sort before all spaces and are invisible to callers.

const (
	chainSpace = 0x00
	linkSize   = 1 + 8
)

// firstSpaceKey is below every key of a space and above every link.
var firstSpaceKey = []byte{chainSpace + 1}

func putLink(dst []byte, n uint64) {
	dst[0] = chainSpace
	binary.BigEndian.PutUint64(dst[1:], n)
}

// setLink adds the link of the n-th batch to it.
func setLink(b *pebble.Batch, n, writer uint64) error {
	op := b.SetDeferred(linkSize, 8)
	putLink(op.Key, n)
	binary.BigEndian.PutUint64(op.Value, writer)
	if err := op.Finish(); err != nil {
		return err
	}
	if n == 1 { // the root
		op = b.SetDeferred(linkSize, 0)
		putLink(op.Key, 0)
		return op.Finish()
	}
	// A link is set and deleted exactly once, so the first flush drops both entries.
	op = b.SingleDeleteDeferred(linkSize)
	putLink(op.Key, n-1)
	return op.Finish()
}

// writeLink writes the n-th batch's links, which sort first, to its sstable.
func writeLink(t *sstable.Writer, n, writer uint64) error {
	var before, link [linkSize]byte
	putLink(before[:], n-1)
	putLink(link[:], n)
	write := t.Delete
	if n == 1 { // the root
		write = func(key []byte) error { return t.Set(key, nil) }
	}
	if err := write(before[:]); err != nil {
		return err
	}
	return t.Set(link[:], binary.BigEndian.AppendUint64(nil, writer))
}

// readChain returns the number of the last batch and the value of its link, or 0 for what is missing. It
// returns a *DamageError if the chain is broken.
func (s *Store) readChain() (last, writer uint64, err error) {
	it, err := s.db.NewIter(&pebble.IterOptions{UpperBound: firstSpaceKey})
	if err != nil {
		return 0, 0, readError("links", err)
	}
	var links []uint64
	for ok := it.First(); ok && len(links) <= maxLinksRead; ok = it.Next() {
		if k := it.Key(); len(k) == linkSize {
			links, writer = append(links, binary.BigEndian.Uint64(k[1:])), 0
			if v, _ := it.ValueAndErr(); len(v) == 8 { // it.Error has the error
				writer = binary.BigEndian.Uint64(v)
			}
		}
	}
	if err := errors.Join(it.Error(), it.Close()); err != nil {
		return 0, 0, readError("links", err)
	}
	reason := brokenChain(links)
	if reason != "" {
		return 0, 0, &DamageError{Path: s.path, Offset: -1, Reason: reason}
	}
	if len(links) > 0 {
		last = links[len(links)-1]
	}
	return last, writer, nil
}

// maxLinksRead bounds what is read of a broken chain.
const maxLinksRead = 100

// brokenChain describes the damage that the sorted links show, or returns "" if there is none.
func brokenChain(links []uint64) string {
	switch n := len(links); {
	case n == 0 || n == 2 && links[0] == 0:
		return ""
	case links[0] != 0:
		return fmt.Sprintf("the first batches are missing; batch %d is present", links[n-1])
	case n == 1:
		return "the batch chain has no last link"
	default:
		return fmt.Sprintf("batches are missing from batch %d on; batch %d is present", links[1]+1, links[n-1])
	}
}
