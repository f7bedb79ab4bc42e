package rowfile

import (
	"cmp"
	"errors"
	"math/bits"
	"os"
	"runtime/debug"
	"sync/atomic"
	"time"
)

const (
	// groupPages is the number of pages that one system call checks.
	groupPages = 32
	// checkEvery is how long a page that was found in memory is taken to be there.
	checkEvery = 250 * time.Millisecond
	// evictionPause is how long a mapping is not read after one of its pages has left memory, since more are likely to.
	evictionPause = 5 * time.Second
	// loadEvery is the number of misses for each that loads its pages. It is prime, since reads may come in cycles.
	loadEvery = 31
	// smallFile is the size up to which a few reads bring a whole file into memory.
	smallFile = 8 << 20
)

var (
	errNoMincore  = errors.New("the system call mincore is refused")
	errAllPresent = errors.New("mincore reports pages as in memory that are not, as it does in some sandboxes")
)

// mapping reads those pages of a file that are in memory. A goroutine in a page fault can't be stopped, so one that waited for the
// disk would block the garbage collector, and with it the process. A goroutine in a system call blocks nothing.
type mapping struct {
	mem       []byte
	pageBits  int
	readAhead bool
	small     bool
	began     time.Time
	// groups has the last check of each group: its time in the high half, and a bit for each page in memory in the low half.
	groups      []atomic.Uint64
	pausedUntil atomic.Int64 // as a duration since began
	missed      atomic.Uint32
	refused     func(cause error)
}

// newMapping maps a file of some size, with room to grow. It returns nil if the system refuses, or does not report which pages are
// in memory. It calls refused then, and so does a read if the system begins to refuse later.
func newMapping(fd uintptr, size int64, readAhead bool, refused func(cause error)) *mapping {
	m := &mapping{pageBits: bits.TrailingZeros(uint(os.Getpagesize())), readAhead: readAhead, refused: refused}
	m.small = size <= smallFile
	groups := (3*size+4<<20)>>m.pageBits/groupPages + 1
	var err error
	if m.mem, err = mapFile(fd, groups*groupPages<<m.pageBits); err != nil {
		refused(err)
		return nil
	}
	// The last group is past the end of the file. Linux reports all pages as present if the process may not write the file.
	if pages, err := pagesInMemory(m.group(groups - 1)); err != nil || pages != 0 {
		refused(cmp.Or(err, errAllPresent))
		m.close()
		return nil
	}
	m.groups = make([]atomic.Uint64, groups)
	m.began = time.Now().Add(-checkEvery) // so that a check at time 0 has expired
	return m
}

// warnUnmapped says once why reads don't use a mapping. A read-only store is open only briefly, and says nothing.
func (r *Rows) warnUnmapped(cause error) {
	if r.cfg.ReadOnly || r.warnedUnmapped.Swap(true) {
		return
	}
	attrs := []any{"dir", r.cfg.Dir, "err", cause}
	if errors.Is(cause, errNoMincore) {
		attrs = append(attrs, "hint", "allow mincore and restart; in a systemd unit, add it to SystemCallFilter")
	}
	r.cfg.Logger.Warn("the row file can't be read through a mapping; reads are slower without one", attrs...)
}

func (m *mapping) group(i int64) []byte {
	return m.mem[i*groupPages<<m.pageBits:][:groupPages<<m.pageBits]
}

// now returns the time to pass to read. m may be nil.
func (m *mapping) now() time.Duration {
	if m == nil {
		return 0
	}
	return time.Since(m.began)
}

// read fills dst from off, or returns false if the file must be read instead. m may be nil.
func (m *mapping) read(dst []byte, off int64, now time.Duration) bool {
	end := off + int64(len(dst))
	if m == nil || end > int64(len(m.mem)) {
		return false
	}
	for page := off >> m.pageBits; page<<m.pageBits < end; page++ {
		if !m.inMemory(page, now) {
			return false
		}
	}
	return int64(now) >= m.pausedUntil.Load() && copyMapped(dst, m.mem[off:])
}

// inMemory reports whether a page was in memory at most checkEvery ago.
func (m *mapping) inMemory(page int64, now time.Duration) bool {
	i, bit := page/groupPages, uint32(1)<<(page%groupPages)
	last := m.groups[i].Load()
	if ticks(now)-uint32(last>>32) < ticks(checkEvery) {
		return uint32(last)&bit != 0
	}
	pages, err := pagesInMemory(m.group(i))
	if err != nil {
		m.refused(err)
	}
	if uint32(last)&^pages != 0 {
		m.pausedUntil.Store(int64(now + evictionPause))
	}
	m.groups[i].Store(uint64(ticks(now))<<32 | uint64(pages))
	return pages&bit != 0
}

// misses reports whether a reader should leave a range to the store, because its first page is on disk only. A small
// file is loaded instead. m may be nil.
//
// One miss in loadEvery begins to load the range. So the rows that are read often come into memory, while those of a
// file that does not fit displace few pages of the store.
func (m *mapping) misses(off int64, size int, now time.Duration) bool {
	end := off + int64(size)
	if m == nil || end > int64(len(m.mem)) {
		return false
	}
	page := off >> m.pageBits
	pages := m.mem[page<<m.pageBits : end]
	if last := m.groups[page/groupPages].Load(); uint32(last)&(1<<(page%groupPages)) != 0 {
		return false
	} else if uint32(last>>32) != ticks(now) { // it may have been loaded or written since
		if present, err := pagesInMemory(pages[:1]); err != nil || present != 0 {
			return false
		}
	}
	if m.readAhead {
		pages = m.group(page / groupPages)
	}
	if m.small || m.missed.Add(1)%loadEvery == 0 {
		prefetch(pages)
	}
	return !m.small
}

// ticks returns a duration in units of about 17 ms. It wraps after two years.
func ticks(d time.Duration) uint32 { return uint32(d >> 24) }

// copyMapped returns false after a SIGBUS: the file was truncated, or the disk failed.
func copyMapped(dst, src []byte) (ok bool) {
	was := debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(was)
		ok = recover() == nil
	}()
	copy(dst, src)
	return true
}

func (m *mapping) close() {
	if m != nil {
		unmap(m.mem)
	}
}
