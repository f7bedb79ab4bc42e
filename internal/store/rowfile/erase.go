package rowfile

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/typedfold/fold/runtime/store"
)

// eraseChunk is how much of the file is searched between two looks at the queue.
const eraseChunk = 1 << 20

// erasure is a call of Erase.
type erasure struct {
	prefix  []byte
	selects func(key []byte) bool
	indexed bool

	done chan struct{} // closed once the rest is set
	took time.Duration
	err  error
}

// Erase overwrites the records that the commits so far have replaced or removed, for the keys that have the prefix and are
// selected. If those rows are indexed, it does so for all groups too, whose keys don't show their index. It reads the whole file,
// and returns the time that this took. Run must be running. r may be nil.
func (r *Rows) Erase(ctx context.Context, prefix []byte, selects func(key []byte) bool, indexed bool) (time.Duration, error) {
	if r == nil {
		return 0, nil
	}
	e := &erasure{prefix: prefix, selects: selects, indexed: indexed, done: make(chan struct{})}
	r.mu.Lock()
	r.erasures = append(r.erasures, e)
	r.mu.Unlock()
	r.signal()
	select {
	case <-e.done:
		return e.took, e.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// runErasures does the work of the calls of Erase that wait.
func (r *Rows) runErasures(ctx context.Context) {
	r.mu.Lock()
	all := r.erasures
	r.erasures = nil
	r.mu.Unlock()
	for _, e := range all {
		began := time.Now()
		if err := r.erase(ctx, e); err != nil && ctx.Err() == nil {
			r.replace(nil) // which erases them too
			r.fail(err)
		}
		e.took, e.err = time.Since(began), errors.Join(ctx.Err(), r.removeUnused())
		close(e.done)
	}
}

func (r *Rows) erase(ctx context.Context, e *erasure) error {
	_, _, _ = r.catchUp() // which removes the file if it fails
	f := r.file.Load()
	if f == nil {
		return nil
	}
	chunk := make([]byte, min(f.end, eraseChunk+maxRecord))
	for off, end := int64(0), f.end; off < end; off += eraseChunk {
		chunk = chunk[:min(int64(len(chunk)), end-off)]
		if _, err := f.ReadAt(chunk, off); err != nil {
			return err
		}
		err := f.eraseIn(chunk, off, e.prefix, e.selects)
		if err == nil && e.indexed && f.groups != nil {
			err = f.eraseIn(chunk, off, []byte{byte(store.SpaceIndex)}, isGroupKey)
		}
		if err != nil {
			return err
		}
		_, _, _ = r.catchUp()
		if r.file.Load() == nil || ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return f.Sync()
}

// eraseIn overwrites the dead records in a chunk that was read at off. Nothing refers to them, and other data lies between
// them. So it searches for their keys, and recognizes a record by its checksum.
func (f *file) eraseIn(chunk []byte, off int64, prefix []byte, selects func(key []byte) bool) error {
	b := new(buffer)
	for at := 0; at+headBytes < len(chunk); at++ {
		skip := bytes.Index(chunk[at+headBytes:], prefix)
		at += skip
		if skip < 0 || at >= eraseChunk {
			break
		}
		r, place := record(chunk[at:]), off+int64(at)
		size := r.size()
		if size > min(len(r), maxRecord) || !selects(r.key()) || le.Uint64(r) != r[:size].checksum(f.seed, place) {
			continue
		}
		i, err := f.find(b, keyed(r.key()), f.mapped.now())
		if err != nil && err != errClosed { // no record of a closed bucket is read again
			return err
		}
		if i < 0 || slot(le.Uint64(b.bucket[i:])).offset() != place {
			clear(r[:size])
			if _, err := f.WriteAt(r[:size], place); err != nil {
				return err
			}
		}
		at += size - 1
	}
	return nil
}

// removeUnused removes a file that an earlier removal has left behind.
func (r *Rows) removeUnused() error {
	for i := range names {
		if f := r.file.Load(); f != nil && f.name == r.path(i) {
			continue
		}
		if err := r.cfg.FS.Remove(r.path(i)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
