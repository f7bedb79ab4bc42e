package storedir

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// Pebble takes damage at the end of its manifest or write-ahead log for a crash, and opens without those commits. The origin
// shows the difference, since a crash loses nothing that was synced.

// lostTables returns an error if the manifest has lost synced commits. It must run before the store is opened for writing,
// which would delete their tables.
func (d Dir) lostTables(o origin) error {
	if !d.manifestIsTorn() {
		return nil
	}
	s, err := d.openReadOnly()
	if errors.Is(err, store.ErrCorrupt) {
		return err
	} else if err != nil {
		return nil // the start returns it
	}
	defer func() { _ = s.Close() }()
	if log, err := layout.Log(s); err == nil && log.CreatedUnixNano > o.Log {
		return nil // the store has adopted a log since the origin was written
	}
	if at := s.Cursor().Revision(); at < o.Durable {
		return fmt.Errorf("%w: its manifest is damaged after revision %d, and revision %d was synced", store.ErrCorrupt, at, o.Durable)
	}
	return nil
}

func (d Dir) openReadOnly() (*pebblestore.Store, error) {
	return pebblestore.Open(d.path, pebblestore.Options{FS: d.fs, ReadOnly: true, NoRowFile: true})
}

func (d Dir) manifestIsTorn() bool {
	db, err := pebble.Peek(d.path, d.fs)
	if err != nil || !db.Exists {
		return false
	}
	f, err := d.fs.Open(db.ManifestFilename)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return false
	}
	for records := record.NewReader(f, 0); ; {
		end := records.Offset()
		r, err := records.Next()
		if err == nil {
			_, err = io.Copy(io.Discard, r)
		}
		if err != nil {
			return end != info.Size()
		}
	}
}

// lostAll returns an error if a store that was loaded has opened empty. It would pass for a new one. A store that has lost only
// its last commits is left to catch up.
func lostAll(was, now origin) error {
	if was.Durable > 0 && now.Log == 0 && now.Revision == 0 && !now.HasRows {
		return fmt.Errorf("%w: it is empty, and revision %d was synced", store.ErrCorrupt, was.Durable)
	}
	return nil
}
