package rowfile

import (
	"context"
	"errors"
	"time"
)

const (
	// maxBytes is the limit of a file's size, 128 GiB, since a slot holds no larger offset.
	maxBytes = 1 << offsetBits
	// maxCompression is more than the store's compression achieves on values.
	maxCompression = 32
	// tooLargePause is the time until rows that exceed the limit are measured again.
	tooLargePause = 6 * time.Hour
	// roomEvery is how often the free space is checked without commits. Other stores may need it, or may have freed some.
	roomEvery = time.Second
	// giveWayWait bounds GiveWay on a disk that stalls.
	giveWayWait = 5 * time.Second
)

var (
	errTooLarge = errors.New("the file would exceed its limit of 128 GiB")
	errGaveWay  = errors.New("the store needs the disk space")
)

// builtSize returns about the size of a new file whose records take live bytes.
func builtSize(rows, live int64) int64 {
	return live + rows*placeBytes + (bucketsFor(rows)+1)*bucketBytes
}

// roomToBuild returns an error unless a build may write size more bytes.
func (r *Rows) roomToBuild(size int64) error { return r.cfg.Room(2*r.cfg.Reserve + uint64(size)) }

// roomToKeep returns an error unless the file may stay and grow by size bytes. It needs less than a build, so that a new file is not
// removed at once.
func (r *Rows) roomToKeep(size int) error { return r.cfg.Room(r.cfg.Reserve*3/2 + uint64(size)) }

// prepareBuild returns an error if a build should not begin. It removes the current file if another does not fit beside it.
func (r *Rows) prepareBuild(ctx context.Context) error {
	if f := r.file.Load(); f != nil {
		size := builtSize(f.rows, f.live)
		if r.roomToBuild(size) != nil {
			r.replace(nil)
		}
		return r.roomToBuild(size)
	}
	if err := r.roomToBuild(0); err != nil {
		return err
	}
	if r.expected < r.limit/2 && r.cfg.StoredBytes() < uint64(r.limit/maxCompression) {
		return nil
	}
	if err := r.measure(ctx); err != nil {
		return err
	}
	return r.roomToBuild(r.expected)
}

// measure sets r.expected from a scan that writes nothing. It returns errTooLarge at the limit.
func (r *Rows) measure(ctx context.Context) error {
	var rows, live int64
	var scratch []byte
	r.expected = 0
	return r.scan(r.grouped(), func(key, value []byte) error {
		scratch = appendRecord(scratch[:0], key, value, false)
		rows, live = rows+1, live+int64(len(scratch))
		if r.expected = builtSize(rows, live); r.expected >= r.limit {
			return errTooLarge
		}
		return ctx.Err()
	})
}

// GiveWay makes Run remove the file and end a build, and waits for that. It reports whether space was freed. r may be nil.
func (r *Rows) GiveWay() bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	if r.files > 0 && r.freed == nil {
		r.freed = make(chan struct{})
		r.following, r.queue = false, queue{}
	}
	freed := r.freed
	r.mu.Unlock()
	if freed == nil {
		return false
	}
	r.signal()
	select {
	case <-freed:
		return true
	case <-time.After(giveWayWait):
		return false
	}
}

// countFiles adds to the number of open files. When none is left, it ends the calls of GiveWay.
func (r *Rows) countFiles(delta int) {
	r.mu.Lock()
	r.files += delta
	gaveWay := r.files == 0 && r.freed != nil
	if gaveWay {
		close(r.freed)
		r.freed = nil
	}
	r.mu.Unlock()
	if gaveWay {
		r.fail(errGaveWay)
	}
}
