package rowfile

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/sys/backoff"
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
	until   time.Time
	failed  time.Time
	length  time.Duration // after the last failure
	forRoom bool          // the pause after that failure ends early when there is room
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
	p.forRoom = r.roomToBuild(r.expected) != nil
	r.cfg.Logger.Warn("the row file has to be built again; reads are slower without one", "dir", r.cfg.Dir, "retry_in", p.length, "err", err)
}

// untilBuild returns how long the next build has to wait.
func (r *Rows) untilBuild() time.Duration {
	p := &r.pause
	length := p.length
	if p.forRoom && r.roomToBuild(r.expected) == nil {
		length = minPause
	}
	return max(time.Until(p.until), time.Until(p.failed.Add(length)))
}

// Run writes changes to the file, and builds a new one when needed, until ctx is done.
func (r *Rows) Run(ctx context.Context) {
	r.removeStale()
	var retry <-chan time.Time
	for {
		settled := r.await(ctx, retry)
		if ctx.Err() != nil {
			return
		}
		_, _, _ = r.catchUp() // without a file there is nothing to miss
		r.runErasures(ctx)
		if r.needsBuild() && (settled != nil || r.untilBuild() <= 0) {
			r.tryBuild(ctx)
		}
		if r.file.Load() == nil {
			r.follow(false)
		}
		wait := roomEvery
		if r.needsBuild() {
			wait = min(wait, r.untilBuild())
		}
		retry = time.After(wait)
		r.publish()
		if settled != nil {
			close(settled)
		}
	}
}

// tryBuild builds a file, and sets the pause before the next build.
func (r *Rows) tryBuild(ctx context.Context) {
	began := time.Now()
	err := r.build(ctx)
	r.pause.atLeast(backoff.Rest(time.Since(began), 3, maxPause)) // so builds take a quarter of a core
	if err == nil || err == errDropped || ctx.Err() != nil {
		return
	}
	r.replace(nil) // it is worn, and would grow without bound
	if !errors.Is(err, errTooLarge) {
		r.fail(err)
		return
	}
	r.pause.atLeast(tooLargePause)
	r.cfg.Logger.Warn("the store is too large for a row file; reads are slower without one", "dir", r.cfg.Dir, "retry_in", tooLargePause, "err", err)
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
	return r.loading && r.following && r.queue.size < r.cfg.BufferBytes/4
}

func (r *Rows) needsBuild() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.file.Load()
	return !r.loading && (f == nil || f.worn())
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
	q, commit, following, list := r.queue, r.last, r.following, r.groups
	r.queue = queue{}
	r.mu.Unlock()
	if records, err = r.appendGroups(q.records, list, q.groups); err != nil {
		r.follow(false)
		if err != errTooManyGroups {
			r.fail(err)
		}
	}
	if !following || err != nil {
		r.replace(nil)
		return nil, 0, errDropped
	}
	if f := r.file.Load(); f != nil {
		err := r.roomToKeep(len(records))
		if err == nil {
			err = f.apply(records, commit)
		}
		if err != nil {
			r.replace(nil)
			r.fail(err)
		}
	}
	return records, commit, nil
}

// replace gives readers another file, which may be nil, and removes the old one.
func (r *Rows) replace(f *file) {
	if old := r.file.Swap(f); old != nil {
		r.expected = builtSize(old.rows, old.live)
		r.remove(old)
	}
}

// publish copies the file's figures for other goroutines.
func (r *Rows) publish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rows, r.usage = 0, store.Stats{}
	if f := r.file.Load(); f != nil {
		r.rows, r.usage = f.rows, store.Stats{DiskBytes: uint64(f.end), MemoryBytes: 8 * uint64(len(f.sums))}
	}
}

// Close seals the file for the store's last commit, or else removes it. commit is as for Open. Run must have returned.
func (r *Rows) Close(commit []byte) {
	if r == nil {
		return
	}
	r.removeStale()
	if !r.cfg.ReadOnly {
		_, _, _ = r.catchUp() // which removes the file if it fails
	}
	if f := r.file.Swap(nil); f != nil && commit != nil && (bytes.Equal(f.sealed, commit) || f.seal(commit) == nil) {
		f.close()
		r.countFiles(-1)
	} else {
		r.remove(f)
	}
}

func (r *Rows) path(i int) string { return r.cfg.FS.PathJoin(r.cfg.Dir, names[i]) }

// open returns nil if the file is missing or can't be opened.
func (r *Rows) open(name string) *file {
	f := &file{name: name, limit: r.limit}
	_, err := r.cfg.FS.Stat(name)
	if err == nil && r.cfg.ReadOnly {
		f.File, err = r.cfg.FS.Open(name)
	} else if err == nil {
		f.File, err = r.cfg.FS.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	}
	if err != nil {
		return nil
	}
	r.countFiles(1)
	return f
}

// mapIn maps a file. Reading ahead brings a cold file back many times faster, but if the file does not fit
// in memory it evicts rows that are in use.
func (r *Rows) mapIn(f *file) {
	if r.cfg.Map {
		vfs.RandomReadsOption.Apply(f.File)
		f.mapped = newMapping(f.Fd(), f.end, uint64(f.end) <= r.cfg.MemoryLimit/2, r.warnUnmapped)
	}
}

// remove closes and removes a file, unless it is nil. One that is left behind does no harm: its seal is missing or true.
func (r *Rows) remove(f *file) {
	if f == nil {
		return
	}
	f.close()
	if !r.cfg.ReadOnly {
		_ = r.cfg.FS.Remove(f.name)
	}
	r.countFiles(-1)
}

func (r *Rows) removeStale() {
	for _, f := range r.stale {
		r.remove(f)
	}
	r.stale = nil
}

// Remove removes the files from the directory of a store that does without them.
func Remove(fs vfs.FS, dir string) {
	for _, name := range names {
		if _, err := fs.Stat(fs.PathJoin(dir, name)); err == nil {
			_ = fs.Remove(fs.PathJoin(dir, name)) // the next Open tries again
		}
	}
}
