package pebblestore

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/internal/store/progress"
	"github.com/typedfold/fold/internal/store/rowfile"
	"github.com/typedfold/fold/internal/sys/container"
	"github.com/typedfold/fold/runtime/store"
)

// Get fills v with the value of key.
func (s *Store) Get(key []byte, v *store.Value) (bool, error) {
	if s.inMemory != nil {
		return s.getInMemory(key, v)
	}
	if found, ok := s.rows.Get(key, math.MaxUint64, v); ok {
		return found, nil
	}
	return s.get(s.db, key, v)
}

// storeGroups and snapshotGroups implement groups.Source.
type (
	storeGroups    Store
	snapshotGroups Snapshot
)

func (s *storeGroups) Groups() (groups.File, uint64) { return s.rows.Groups(math.MaxUint64) }

func (s *snapshotGroups) Groups() (groups.File, uint64) {
	if s.closed.Load() {
		return nil, 0
	}
	return s.store.rows.Groups(s.n)
}

// openRows opens the row file, or removes it if the store does without. memTable is the size of the store's memtables.
func (s *Store) openRows(memTable uint64) error {
	s.groupHolder = capability.HoldGroups(s, (*storeGroups)(s))
	capability.Of(s).Usage = s.usage
	if s.opts.NoRowFile {
		rowfile.Remove(s.opts.FS, s.path)
		return nil
	}
	var list store.Value
	defer list.Release()
	if _, err := s.get(s.db, []byte(groups.Key), &list); err != nil {
		return err
	}
	c := rowfile.Config{
		FS: privateFS{s.opts.FS}, Dir: s.path, ReadOnly: s.opts.ReadOnly,
		Map:         s.opts.FS == vfs.Default || s.opts.FS == readOnlyFS{vfs.Default},
		MemoryLimit: container.Memory(),
		BufferBytes: int(4 * min(memTable, 4<<20)),
		Scan:        s.scanRows, Groups: groups.Parse(list.Bytes), Entries: s.scanEntries, StoredBytes: s.tableBytes,
		CountRows: s.countRows,
		Logger:    s.opts.Logger.With("component", Backend),
	}
	if s.opts.ReadOnly {
		s.rows = rowfile.Open(c, s.applied.n, s.commitName())
		return nil
	}
	c.Reserve, c.Room = s.disk.minFree, s.disk.room
	s.rows = rowfile.Open(c, s.applied.n, s.commitName())
	s.disk.rows.Store(s.rows)
	return nil
}

// tableBytes returns the size of Pebble's tables, or 0 if the store is poisoned.
func (s *Store) tableBytes() uint64 {
	var m *pebble.Metrics
	if s.log.guard(func() error { m = s.db.Metrics(); return nil }) != nil {
		return 0
	}
	return uint64(m.Total().TablesSize)
}

// usage implements progress.Usage.
func (s *Store) usage(lower, upper []byte) uint64 {
	open, err := s.Iter(store.IterOptions{Lower: lower, Upper: upper}) // so that Close can't come in between
	if err != nil {
		return 0
	}
	defer func() { _ = open.Close() }()
	return s.estimateUsage(lower, upper)
}

func (s *Store) estimateUsage(lower, upper []byte) uint64 {
	var n uint64
	if s.log.guard(func() (err error) { n, err = s.db.EstimateDiskUsage(lower, upper); return err }) != nil {
		return 0
	}
	return n
}

// countRows implements rowfile.Config.CountRows. Like scanRows it takes no reference.
func (s *Store) countRows() uint64 {
	rows := store.WithPrefix([]byte{byte(store.SpaceData)})
	c := progress.Counter{Usage: s.estimateUsage, Bounds: rows}
	_ = s.scanRows(func(key, _ []byte) error { // the build fails too
		if !c.Add(key, true) {
			return io.EOF
		}
		return nil
	})
	return c.N
}

// commitName identifies the store's content, or returns nil if the store is empty or an older build wrote its last batch.
func (s *Store) commitName() []byte {
	if s.applied.writer == 0 {
		return nil
	}
	return s.applied.cursor.AppendBytes(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, s.applied.writer), s.applied.n))
}

// scanRows takes no reference, since Close ends it first.
func (s *Store) scanRows(add func(key, value []byte) error) error {
	if err := s.log.fatalError(); err != nil {
		return err
	}
	rows := store.WithPrefix([]byte{byte(store.SpaceData)})
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: rows.Lower, UpperBound: rows.Upper})
	if err != nil {
		return err
	}
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.ValueAndErr()
		if err == nil {
			err = add(it.Key(), value)
		}
		if err != nil {
			_ = it.Close() // the first error matters
			return nameFile(err)
		}
	}
	return nameFile(errors.Join(it.Error(), it.Close()))
}

// scanEntries implements rowfile.Config.Entries. Like scanRows it takes no reference.
func (s *Store) scanEntries(prefixes [][]byte, visit func(prefix int, key []byte) (bool, error)) error {
	if err := s.log.fatalError(); err != nil {
		return err
	}
	it, err := s.db.NewIter(nil)
	if err != nil {
		return err
	}
	for i, prefix := range prefixes {
		err = scanPrefix(it, prefix, func(key []byte) (bool, error) { return visit(i, key) })
		if err != nil {
			break
		}
	}
	return cmp.Or(err, nameFile(it.Close()))
}

// scanPrefix calls visit with each key that has the prefix, until it returns false or an error.
func scanPrefix(it *pebble.Iterator, prefix []byte, visit func(key []byte) (bool, error)) error {
	it.SetBounds(prefix, store.PrefixEnd(prefix))
	for ok := it.First(); ok; ok = it.Next() {
		more, err := visit(it.Key())
		if err != nil {
			return err
		}
		if !more {
			break
		}
	}
	return nameFile(it.Error())
}
