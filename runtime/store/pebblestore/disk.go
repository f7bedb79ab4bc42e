package pebblestore

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/store/rowfile"
	"github.com/typedfold/fold/runtime/store"
)

// DiskFullError is returned by Apply when too little disk space is free. Nothing was written.
type DiskFullError struct {
	Path string
	// Free and Need are the available and the required bytes.
	Free, Need uint64
}

func (e *DiskFullError) Error() string {
	return fmt.Sprintf("disk of %s has %d bytes free, %d are needed", e.Path, e.Free, e.Need)
}

func (e *DiskFullError) Is(target error) bool { return target == store.ErrDiskFull }

// Hint returns advice for the operator.
func (e *DiskFullError) Hint() string {
	return "free disk space (the reserve is pebblestore.Options.MinFreeBytes); " +
		"a running node then goes on by itself; if it failed to open or stays stopped, start the process again"
}

const (
	ballastName = layout.BallastFile
	// diskCheckEvery and diskCheckBytes bound how stale the known free space is.
	diskCheckEvery = time.Second
	diskCheckBytes = 16 << 20
	// diskFullPause slows down Pebble, which retries a failed flush or compaction without a pause.
	diskFullPause = 50 * time.Millisecond
)

// disk watches the space under one directory.
type disk struct {
	fs      vfs.FS
	dir     string
	minFree uint64                       // 0 disables the check
	ballast uint64                       // 0 disables the ballast
	rows    atomic.Pointer[rowfile.Rows] // nil without a row file

	mu         sync.Mutex
	hasBallast bool
	checkedAt  time.Time
	sinceCheck uint64
	full       bool
}

func newDisk(fs vfs.FS, dir string, minFree, ballast int64) (*disk, error) {
	d := &disk{fs: fs, dir: dir, minFree: uint64(max(minFree, 0)), ballast: uint64(max(ballast, 0))}
	if _, err := fs.GetDiskUsage(dir); err != nil {
		d.minFree = 0 // the file system does not report usage
	}
	if d.ballast == 0 {
		if err := fs.Remove(d.ballastPath()); err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("ballast: %w", err)
		}
		return d, nil
	}
	if i, err := fs.Stat(d.ballastPath()); err == nil && uint64(i.Size()) == d.ballast {
		d.hasBallast = true
	}
	return d, d.restoreBallast()
}

func (d *disk) ballastPath() string { return d.fs.PathJoin(d.dir, ballastName) }

// check returns an error if writing size bytes would leave less than minFree, even without the row file.
func (d *disk) check(size uint64) error {
	err := d.checkFree(size)
	if errors.Is(err, store.ErrDiskFull) {
		d.rows.Load().GiveWay()
		return d.checkFree(size)
	}
	return err
}

// checkFree queries the file system once per second or 16 MiB, and on every call while the disk is full.
func (d *disk) checkFree(size uint64) error {
	if d.minFree == 0 {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	d.sinceCheck += size
	if !d.full && d.sinceCheck < diskCheckBytes && now.Sub(d.checkedAt) < diskCheckEvery {
		return nil
	}
	u, err := d.fs.GetDiskUsage(d.dir)
	if err != nil {
		return fmt.Errorf("free space: %w", err)
	}
	// A batch is written to the log and again to a table.
	need := d.minFree + 2*size
	if d.full = u.AvailBytes < need; d.full {
		return &DiskFullError{Path: d.dir, Free: u.AvailBytes, Need: need}
	}
	d.checkedAt, d.sinceCheck = now, size
	if !d.hasBallast && u.AvailBytes > need+2*d.ballast {
		_ = d.restoreBallast() // the next check retries; the batch itself has room
	}
	return nil
}

// room returns an error if the file system reports less than need free bytes.
func (d *disk) room(need uint64) error {
	if d.minFree == 0 {
		return nil
	}
	u, err := d.fs.GetDiskUsage(d.dir)
	if err == nil && u.AvailBytes < need {
		return &DiskFullError{Path: d.dir, Free: u.AvailBytes, Need: need}
	}
	return nil
}

// onFull is called when a write finds the disk full. The write is then tried once more.
func (d *disk) onFull() {
	freed := d.rows.Load().GiveWay()
	if !d.releaseBallast() && !freed {
		time.Sleep(diskFullPause)
	}
}

// releaseBallast removes the ballast and reports whether there was one.
func (d *disk) releaseBallast() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = true
	if !d.hasBallast || d.fs.Remove(d.ballastPath()) != nil {
		return false
	}
	d.hasBallast = false
	return true
}

// restoreBallast writes the ballast file, or does nothing if there is no room for it. The caller
// must hold mu or have exclusive access.
func (d *disk) restoreBallast() error {
	if d.hasBallast || d.ballast == 0 {
		return nil
	}
	if u, err := d.fs.GetDiskUsage(d.dir); err != nil || u.AvailBytes < d.minFree+2*d.ballast {
		return nil
	}
	f, err := privateFS{d.fs}.Create(d.ballastPath(), vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("ballast: %w", err)
	}
	chunk := make([]byte, 256<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(chunk) // incompressible, in case the file system compresses
	for n := uint64(0); n < d.ballast && err == nil; n += uint64(len(chunk)) {
		chunk = chunk[:min(uint64(len(chunk)), d.ballast-n)]
		_, err = f.Write(chunk)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(fmt.Errorf("ballast: %w", err), d.fs.Remove(d.ballastPath()))
	}
	d.hasBallast = true
	return nil
}
