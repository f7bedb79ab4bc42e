package pebblestore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/store/blockmap"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// A store in memory keeps its entries in a blockmap.Map, and uses Pebble only to write an export. That has no replaced
// values, so there is nothing to erase. The heap may hold them for a while.

func openInMemory(o Options) *Store {
	o.FS = vfs.NewMem() // for the marks
	s := &Store{dir: "the store in memory", path: "/", opts: o, inMemory: blockmap.New(), disk: new(disk)}
	s.log = newLogger(o.Logger, o.flushFailTimeout)
	has := capability.Of(s)
	has.InMemory, has.Marks, has.Damage = true, markDir{o.FS, s.path}, layout.NewDamageFlag(s.reportDamage)
	if o.Memory != nil {
		s.share = o.Memory.join(minMemTable)
		o.Memory.warnOfLimit(o.Logger)
		has.Turns, has.Budget = o.Memory.queue, s.share.budget
	}
	return s
}

func (s *Store) applyInMemory(b *store.Batch, c kv.Cursor) error {
	if err := s.inMemory.Apply(b, c); err != nil {
		capability.Of(s).Damage.Set(err)
		return fmt.Errorf("pebblestore: apply at %v: %w: %w", c, store.ErrPoisoned, err)
	}
	return nil
}

func (s *Store) getInMemory(key []byte, v *store.Value) (bool, error) {
	view := s.inMemory.View() // first, since Close empties the map
	if s.closed.Load() {
		return false, store.ErrClosed
	}
	return view.Get(key, v)
}

func (s *Store) iterInMemory(view *blockmap.View, o store.IterOptions) (store.Iterator, error) {
	if err := s.refs.acquire(); err != nil {
		return nil, err
	}
	it, _ := view.Iter(o) // never fails
	return &iterator{store: s, inMemory: it}, nil
}

// keyBeforeInMemory is KeyBefore for a store in memory, which keeps no deleted keys.
func (i *iterator) keyBeforeInMemory(k []byte) (key []byte, exists bool) {
	exists = i.inMemory.SeekTo(k)
	if exists && bytes.Equal(i.inMemory.Key(), k) {
		exists = i.inMemory.Next()
	}
	return i.inMemory.Key(), exists
}

// exportTableBytes is the size of an exported table. It suits a node with a small budget.
const exportTableBytes = 2 << 20

// exportFromMemory makes a store on the disk in dir, which does not exist.
func (s *Store) exportFromMemory(ctx context.Context, dir string) error {
	to, err := Open(dir, Options{
		Durability: None, NoRowFile: true, CacheBytes: 1 << 20, MemTableBytes: minMemTable,
		MinFreeBytes: -1, BallastBytes: -1, Logger: s.opts.Logger,
	})
	if err != nil {
		return err
	}
	view := s.inMemory.View()
	it, _ := view.Iter(store.IterOptions{}) // never fails
	for more := it.Next(); more && err == nil; {
		more, err = to.ingestFrom(ctx, it)
	}
	if err = errors.Join(err, it.Err(), it.Close()); err == nil {
		err = to.Apply(ctx, new(store.Batch), view.Cursor())
	}
	if err = errors.Join(err, to.Close()); err != nil {
		return err
	}
	return os.Remove(filepath.Join(dir, "LOCK")) // a checkpoint has none
}

// ingestFrom ingests a table that begins with the iterator's current entry. It reports whether entries are left.
func (s *Store) ingestFrom(ctx context.Context, it store.Iterator) (more bool, err error) {
	path := s.fs.PathJoin(s.path, bulkName)
	file, err := s.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return false, err
	}
	options := s.bulk.options
	options.Compression = sstable.SnappyCompression
	table := sstable.NewWriter(objstorageprovider.NewFileWritable(file), options)
	for more = true; more && err == nil && table.Raw().EstimatedSize() < exportTableBytes; more = it.Next() {
		var value []byte
		if value, err = it.Value(); err == nil {
			err = table.Set(it.Key(), value)
		}
	}
	if err = errors.Join(err, table.Close(), ctx.Err()); err != nil {
		return false, err
	}
	return more, s.log.guard(func() error { return s.db.Ingest(context.WithoutCancel(ctx), []string{path}) })
}
