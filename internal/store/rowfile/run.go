package rowfile

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/runtime/store"
)

// names are the files in a store's directory. There are two while one is built to replace the other.
var names = [...]string{"rows-a.hash", "rows-b.hash"}

var errDropped = errors.New("changes are missing from the queue")

const (
	// gather is how long changes wait, so that many small commits are written together.
	gather = 10 * time.Millisecond
	// headStart is how long a fold that catches up may have the processor and the disk to itself.
	headStart = time.Second
	// The pause after a failure doubles from minPause to maxPause.
	minPause, maxPause = time.Second, 10 * time.Minute
)

// pause delays the next build.
type pause struct {
	until  time.Time
	failed time.Time
	length time.Duration // after the last failure
}

func (p *pause) atLeast(d time.Duration) {
	if t := time.Now().Add(d); t.After(p.until) {
		p.until = t
	}
}

// fail logs why there is no file, or no new one, and delays the next build.
func (r *Rows) fail(err error) {
	p := &r.pause
	if time.Since(p.failed) > 2*maxPause {
		p.length = 0
	}
	p.failed, p.length = time.Now(), min(max(2*p.length, minPause), maxPause)
	p.atLeast(p.length)
	r.cfg.Logger.Warn("the row file has to be built again; reads are slower without one", "dir", r.cfg.Dir, "retry_in", p.length, "err", err)
}

// Run writes changes to the file, and builds a new one when needed, until ctx is done.
func (r *Rows) Run(ctx context.Context) {
	var retry <-chan time.Time
	for {
		settled := r.await(ctx, retry)
		if ctx.Err() != nil {
			return
		}
		_, _, _ = r.catchUp() // without a file there is nothing to miss
		if r.needsBuild() && (settled != nil || !time.Now().Before(r.pause.until)) {
			began := time.Now()
			if err := r.build(ctx); err != nil && err != errDropped && ctx.Err() == nil {
				r.fail(err)
			}
			r.pause.atLeast(3 * time.Since(began)) // builds take at most a quarter of a core
		}
		if r.file == nil {
			r.follow(false)
		}
		if retry = nil; r.needsBuild() {
			retry = time.After(time.Until(r.pause.until))
		}
		if r.publish(); settled != nil {
			close(settled)
		}
	}
}

// await waits until there is work. It returns the channel of a call of Settle, if that is the reason.
func (r *Rows) await(ctx context.Context, retry <-chan time.Time) (settled chan struct{}) {
	var gathered <-chan time.Time
	for wake, waited := r.wake, time.Duration(0); ; wake, retry, gathered, waited = nil, nil, time.After(gather), waited+gather {
		select {
		case <-wake:
		case <-retry:
		case <-gathered:
			if waited >= headStart || !r.catchingUp() {
				return nil
			}
		case settled = <-r.settle:
			return settled
		case <-ctx.Done():
			return nil
		}
	}
}

// catchingUp reports whether the last commit was part of a backlog, and the queue has room for more of it.
func (r *Rows) catchingUp() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.loading && r.following && len(r.queue) < r.cfg.BufferBytes/4
}

func (r *Rows) needsBuild() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.loading && (r.file == nil || r.file.worn())
}

// Settle ends a load, and waits until the file has all commits or a build has failed. Run must be running.
func (r *Rows) Settle(ctx context.Context) error {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	r.loading = false
	r.mu.Unlock()
	r.signal() // in case ctx ends first
	settled := make(chan struct{})
	for ask := r.settle; ; ask = nil {
		select {
		case ask <- settled:
		case <-settled:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// catchUp takes the queue, and writes it to the file if there is one. It returns the records and their last commit, or errDropped.
func (r *Rows) catchUp() (records []byte, commit uint64, err error) {
	r.mu.Lock()
	records, commit, following := r.queue, r.last, r.following
	r.queue = nil
	r.mu.Unlock()
	if !following {
		r.remove(r.swap(nil))
		return nil, 0, errDropped
	}
	if f := r.file; f != nil {
		if err := f.apply(records, commit); err != nil {
			r.remove(r.swap(nil))
			r.fail(err)
		}
	}
	return records, commit, nil
}

// swap replaces the file, and returns the old one, which no reader uses any more. Either may be nil.
func (r *Rows) swap(f *file) *file {
	old := r.file
	if old == f {
		return nil
	}
	for i := range r.locks {
		r.locks[i].Lock()
		defer r.locks[i].Unlock()
	}
	r.file = f
	return old
}

// publish copies the file's figures for other goroutines.
func (r *Rows) publish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rows, r.usage = 0, store.Stats{}
	if f := r.file; f != nil {
		r.rows, r.usage = f.rows, store.Stats{DiskBytes: uint64(f.end), MemoryBytes: 8 * uint64(len(f.sums))}
	}
}

// Close seals the file for the store's last commit, or else removes it. commit is as for Open. Run must have returned.
func (r *Rows) Close(commit []byte) {
	if r == nil {
		return
	}
	if !r.cfg.ReadOnly {
		_, _, _ = r.catchUp() // which removes the file if it fails
	}
	if f := r.swap(nil); f != nil && commit != nil && (bytes.Equal(f.sealed, commit) || f.seal(commit) == nil) {
		f.close()
	} else {
		r.remove(f)
	}
}

func (r *Rows) path(i int) string { return r.cfg.FS.PathJoin(r.cfg.Dir, names[i]) }

// open returns nil if the file is missing or can't be opened.
func (r *Rows) open(name string) *file {
	f := &file{name: name}
	_, err := r.cfg.FS.Stat(name)
	if err == nil && r.cfg.ReadOnly {
		f.File, err = r.cfg.FS.Open(name)
	} else if err == nil {
		f.File, err = r.cfg.FS.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	}
	if err != nil {
		return nil
	}
	return f
}

// mapIn maps a file, with room to grow. Reading ahead brings a cold file back many times faster, but if the file does not fit
// in memory it evicts rows that are in use.
func (r *Rows) mapIn(f *file) {
	if r.cfg.Map {
		f.mem = mapFile(f.Fd(), 3*f.end+4<<20, uint64(f.end) <= r.cfg.MemoryLimit/2)
	}
}

// remove closes and removes a file, unless it is nil. One that is left behind does no harm: its seal is missing or true.
func (r *Rows) remove(f *file) {
	if f == nil {
		return
	}
	if f.close(); !r.cfg.ReadOnly {
		_ = r.cfg.FS.Remove(f.name)
	}
}

// Remove removes the files from the directory of a store that does without them.
func Remove(fs vfs.FS, dir string) {
	for _, name := range names {
		if _, err := fs.Stat(fs.PathJoin(dir, name)); err == nil {
			_ = fs.Remove(fs.PathJoin(dir, name)) // the next Open tries again
		}
	}
}
