package storedir

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/wal"

	"github.com/typedfold/fold/internal/fold/journal"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// records are the values of a commit that give an origin. Each is nil if a file lacks it.
type records struct{ cursor, identity, transient []byte }

// findOrigin returns the newest origin that any file shows, or false if none does. The file origin is behind after a crash, and
// earlier releases don't write it. But each commit writes the cursor and the log's identity, so Pebble's files have them too.
// What can't be read is skipped.
func (d Dir) findOrigin(ctx context.Context) (origin, bool) {
	newest, known := d.readOrigin()
	add := func(r records) {
		c, cursorErr := kv.ParseCursor(r.cursor)
		log, logErr := kv.ParseLogIdentity(r.identity)
		if o := originFrom(layout.Facts{Cursor: c, Log: log}); cursorErr == nil && logErr == nil && !c.IsNone() && o.after(newest) {
			o.Mirror, o.Doubt, o.HasRows = newest.Mirror, newest.Doubt, true
			o.Transient = string(r.transient) == layout.TransientAt(o.Revision)
			newest, known = o, true
		}
	}
	names, _ := d.fs.List(d.path)
	for _, name := range names {
		if strings.HasSuffix(name, ".sst") {
			add(d.readTable(ctx, name))
		}
	}
	logs, _ := wal.Scan(wal.Dir{FS: d.fs, Dirname: d.path})
	for _, log := range logs {
		add(readWAL(log))
	}
	if newest.Revision == 0 && d.onDisk() {
		if at := journal.LastPosition(journal.Beside(d.path)); at.Log != 0 {
			return origin{Log: at.Log, Revision: at.Cursor, HasRows: true}, true
		}
	}
	return newest, known
}

// after compares times before revisions, which go back when a store adopts a log.
func (o origin) after(p origin) bool {
	order := cmp.Or(cmp.Compare(o.Log, p.Log), cmp.Compare(o.Written, p.Written), cmp.Compare(o.Revision, p.Revision))
	return order > 0 || order == 0 && o.Evicted && !p.Evicted
}

// readTable returns the records in an sstable.
func (d Dir) readTable(ctx context.Context, name string) records {
	f, err := d.fs.Open(d.join(name))
	if err != nil {
		return records{}
	}
	file, err := sstable.NewSimpleReadable(f)
	if err != nil {
		_ = f.Close()
		return records{}
	}
	var defaults pebble.Options
	defaults.FS = d.fs
	defaults.EnsureDefaults()
	table, err := sstable.NewReader(ctx, file, defaults.MakeReaderOptions())
	if err != nil {
		_ = file.Close()
		return records{}
	}
	defer func() { _ = table.Close() }()
	return records{
		cursor:    tableValue(table, store.CursorKey()),
		identity:  tableValue(table, store.MetaKey(store.MetaLog)),
		transient: tableValue(table, store.MetaKey(layout.MetaTransient)),
	}
}

func tableValue(table *sstable.Reader, key []byte) []byte {
	it, err := table.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return nil
	}
	defer func() { _ = it.Close() }()
	entry := it.SeekGE(key, 0)
	if entry == nil || !bytes.Equal(entry.K.UserKey, key) {
		return nil
	}
	value, _, _ := entry.Value(nil)
	return bytes.Clone(value)
}

// readWAL returns the last values of the records in a write-ahead log, up to its first damage.
func readWAL(log wal.LogicalLog) (last records) {
	cursorKey, identityKey, transientKey := store.CursorKey(), store.MetaKey(store.MetaLog), store.MetaKey(layout.MetaTransient)
	r := log.OpenForRead()
	defer func() { _ = r.Close() }()
	for {
		record, _, err := r.NextRecord()
		if err != nil {
			return last
		}
		batch, err := io.ReadAll(record)
		if err != nil {
			return last
		}
		for writes := batchrepr.Read(batch); ; {
			_, key, value, ok, _ := writes.Next()
			if !ok {
				break
			}
			switch {
			case bytes.Equal(key, cursorKey):
				last.cursor = value
			case bytes.Equal(key, identityKey):
				last.identity = value
			case bytes.Equal(key, transientKey):
				last.transient = value
			}
		}
	}
}
