package pebblestore

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// defaultBulkMinUpdates is the default size from which a Bulk batch is ingested as an sstable. With this default,
// a smaller Bulk batch is ingested too if it would take 1 MiB of a memtable. Each sstable costs several syncs and
// deepens level 0, so a load should have a few dozen such batches, or batches of at least this size.
const defaultBulkMinUpdates = 32_000

const (
	bulkName    = "bulk-ingest.tmp"
	bulkPattern = "bulk-*.tmp"
)

// bulk writes a batch as one sorted table. Its buffers are kept from batch to batch.
type bulk struct {
	options sstable.WriterOptions
	keys    []byte
	runs    []bulkRun
	value   []byte
}

// bulkRun is one write of a key: where the key is in the arena, and what is written.
type bulkRun struct {
	head uint64 // the part of the key that is being sorted by; see head
	off  uint32
	size uint32
	from int32 // index into Updates, or after them into Ops
}

func (w *bulk) init(o *pebble.Options, f sstable.TableFormat) { w.options = o.MakeWriterOptions(0, f) }

// applyBulk writes the n-th batch (the last write per key) and its cursor to an sstable and ingests
// it atomically. The batch is durable on return.
func (s *Store) applyBulk(ctx context.Context, b *store.Batch, c kv.Cursor, n uint64) error {
	path := s.fs.PathJoin(s.path, bulkName)
	s.bulk.collect(b)
	s.bulk.sort(s.bulk.runs, 0)
	return s.log.guard(func() error {
		if err := s.bulk.writeTable(s.fs, path, b, c, n, s.writer); err != nil {
			_ = s.fs.Remove(path) // otherwise the next bulk batch or Open removes it
			return err
		}
		return s.db.Ingest(context.WithoutCancel(ctx), []string{path})
	})
}

// collect gathers the keys of all writes.
func (w *bulk) collect(b *store.Batch) {
	size := len(cursorKey)
	for i := range b.Updates {
		size += 1 + len(b.Updates[i].Key)
	}
	for i := range b.Ops {
		size += len(b.Ops[i].Key)
	}
	w.keys, w.runs = slices.Grow(w.keys[:0], size), slices.Grow(w.runs[:0], len(b.Updates)+len(b.Ops)+1)
	for i := range b.Updates {
		u := &b.Updates[i]
		if u.Op == kv.OpAgedOut {
			continue
		}
		off := len(w.keys)
		w.keys = store.AppendKey(w.keys, store.SpaceData, u.Key)
		w.add(off, i)
	}
	for i := range b.Ops {
		off := len(w.keys)
		w.keys = append(w.keys, b.Ops[i].Key...)
		w.add(off, len(b.Updates)+i)
	}
	off := len(w.keys)
	w.keys = append(w.keys, cursorKey...)
	w.add(off, len(b.Updates)+len(b.Ops))
}

func (w *bulk) add(off, from int) {
	w.runs = append(w.runs, bulkRun{off: uint32(off), size: uint32(len(w.keys) - off), from: int32(from)})
}

func (w *bulk) key(r *bulkRun) []byte { return w.keys[r.off : r.off+r.size] }

// sort orders writes by key and, within one key, by age. The first shared bytes of their keys are equal.
//
// Keys have long prefixes in common, above all those of one index. So it sorts by the first few bytes that differ, and
// then sorts each group in which those are equal.
func (w *bulk) sort(runs []bulkRun, shared int) {
	shared += w.commonBytes(runs, shared)
	for i := range runs {
		runs[i].head = head(w.key(&runs[i])[shared:])
	}
	slices.SortFunc(runs, func(a, b bulkRun) int { return cmp.Compare(a.head, b.head) })
	for len(runs) > 0 {
		n := 1
		for n < len(runs) && runs[n].head == runs[0].head {
			n++
		}
		switch {
		case n == 1:
		case int(runs[0].size) > shared+headBytes:
			w.sort(runs[:n], shared+headBytes)
		default: // they have the same key
			slices.SortFunc(runs[:n], func(a, b bulkRun) int { return cmp.Compare(a.from, b.from) })
		}
		runs = runs[n:]
	}
}

// commonBytes returns how many bytes are equal in all keys of runs, from a position on.
func (w *bulk) commonBytes(runs []bulkRun, from int) int {
	common := w.key(&runs[0])[from:]
	for i := 1; i < len(runs) && len(common) > 0; i++ {
		for rest := w.key(&runs[i])[from:]; !bytes.HasPrefix(rest, common); {
			common = common[:len(common)-1]
		}
	}
	return len(common)
}

const headBytes = 7

// head returns a number that sorts like the first headBytes of k. Its last byte is the length of k, up to headBytes+1.
// That puts k before a key that adds only zeros to it.
func head(k []byte) uint64 {
	if len(k) > headBytes {
		return binary.BigEndian.Uint64(k)&^0xff | (headBytes + 1)
	}
	b := [8]byte{headBytes: byte(len(k))}
	copy(b[:], k)
	return binary.BigEndian.Uint64(b[:])
}

func (w *bulk) writeTable(fs vfs.FS, path string, b *store.Batch, c kv.Cursor, n, writer uint64) (err error) {
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	t := sstable.NewWriter(objstorageprovider.NewFileWritable(f), w.options)
	defer func() { err = errors.Join(err, t.Close()) }()
	if err := writeLink(t, n, writer); err != nil {
		return err
	}
	for i := range w.runs {
		r := &w.runs[i]
		k := w.key(r)
		if i+1 < len(w.runs) && bytes.Equal(k, w.key(&w.runs[i+1])) {
			continue // a later write of the same key wins
		}
		if err := w.writeOne(t, k, int(r.from), b, c); err != nil {
			return err
		}
	}
	return nil
}

func (w *bulk) writeOne(t *sstable.Writer, key []byte, from int, b *store.Batch, c kv.Cursor) error {
	if from < len(b.Updates) {
		u := &b.Updates[from]
		if u.Op.Removes() {
			return t.Delete(key)
		}
		w.value = store.AppendRecord(w.value[:0], u)
		return t.Set(key, w.value)
	}
	if from -= len(b.Updates); from < len(b.Ops) {
		if b.Ops[from].Delete {
			return t.Delete(key)
		}
		return t.Set(key, b.Ops[from].Value)
	}
	w.value = c.AppendBytes(w.value[:0])
	return t.Set(key, w.value)
}
