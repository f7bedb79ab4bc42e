package journal

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// metaCommit is the store's record of JournalPosition.Commit.
const metaCommit = "journal"

// segments is the least number of parts in which a journal reaches either of its bounds. It is cut by whole parts.
const segments = 16

// maxSegment bounds a segment whatever MaxBytes is, since a segment is read whole.
const maxSegment = 256 << 20

// Config configures a Writer.
type Config struct {
	MaxAge   time.Duration
	MaxBytes int64
	Scope    kv.Scope
	Tables   []Table
	// Empty has the patterns of the Tables of which the store has no value.
	Empty []string
	// Excluded has the patterns of the program's other tables. Excludes reports whether a key belongs to one of them.
	Excluded []string
	Excludes func(key string) bool
	Log      *slog.Logger
}

// header is the body of a segment's first record.
type header struct {
	Opened   time.Time `json:"opened"`
	Scope    string    `json:"scope"`
	Tables   []Table   `json:"tables"`
	Excluded []string  `json:"excluded,omitempty"`
	// Unmarked is the moment of the last unmarked removal before the segment.
	Unmarked protocol.Moment `json:"unmarked,omitzero"`
}

// maxHeader is far more than the header of a thousand tables takes.
const maxHeader = 256 << 10

type segment struct {
	number uint64
	size   int64
	opened time.Time
	used   bool // it has a commit
}

// Writer keeps the journal of a running fold. It never fails a commit. On a full disk it keeps its files, and writes the new
// records once there is room. After any other failure it starts again.
//
// One goroutine calls Begin, Add, Write and End for each commit. Tidy may run concurrently.
type Writer struct {
	cfg    Config
	files  Files
	former []Table // constant after Open
	recent recentRanges

	// The commit in progress.
	next         state
	before       uint64 // the cursor
	restart      bool
	nextUnmarked protocol.Moment
	erasing      bool // an entry erases earlier ones
	body         body
	record       []byte
	undoTo       int64 // the last segment's size before it, or 0 if nothing was written

	mu       sync.Mutex // held from Write to End
	now      state
	unmarked protocol.Moment // of the last unmarked removal
	segments []*segment      // oldest first; none after a failure
	number   uint64          // the highest that was used
	purged   bool            // entries may wait for their erasure
	warned   time.Time
	// unwritten is the end of the last segment for which the disk had no room. The segment's size includes it. The store refuses
	// commits soon after the disk fills, so it holds few records.
	unwritten []byte
}

// positionOf returns the position of a store or a snapshot.
func positionOf(g store.Getter, cursor kv.Cursor) (protocol.JournalPosition, error) {
	stored, err := store.Meta(g, metaCommit)
	log, logErr := layout.Log(g)
	commit, _ := binary.Uvarint(stored)
	return protocol.JournalPosition{Commit: commit, Cursor: cursor.Revision(), Log: log.CreatedUnixNano}, errors.Join(err, logErr)
}

// Open continues the journal of a store. It starts a new one if the store has changed without it.
func Open(files Files, s store.Store, cfg Config) (*Writer, error) {
	at, err := positionOf(s, s.Cursor())
	if err != nil {
		return nil, err
	}
	w := &Writer{cfg: cfg, files: files, purged: true}
	w.now.JournalPosition = at
	resumed, err := w.resume()
	if !resumed || err != nil {
		if len(w.segments) > 0 {
			cfg.Log.Info("fold: the journal starts again, since the store changed without it")
		}
		w.now.unixNano, w.now.skip = 0, protocol.Skip{Open: at.Cursor != 0}
		w.check(err)
		w.check(w.startAgain())
	}
	return w, nil
}

// resume cuts the journal after the record of the store's position, and reports whether it can go on from there.
func (w *Writer) resume() (found bool, err error) {
	numbers, err := w.files.list()
	if err != nil {
		return false, err
	}
	var last header
	for _, n := range slices.Backward(numbers) {
		w.number = max(w.number, n)
		data, size, err := w.readToResume(n, found)
		if err != nil {
			return false, err
		}
		all, h := parseSegment(data)
		w.segments = slices.Insert(w.segments, 0, &segment{n, size, h.Opened, len(all) > 1})
		i := slices.IndexFunc(all, func(r record) bool { return protocol.JournalContinues(r.JournalPosition, w.now.JournalPosition) })
		if found || i < 0 {
			continue
		}
		found, last, w.now = true, h, all[i].state
		w.unmarked = lastUnmarked(h.Unmarked, all[1:i+1])
		for _, later := range w.segments[1:] {
			err = errors.Join(err, w.files.remove(later.number))
		}
		w.segments = w.segments[:1]
		if err != nil {
			return false, err
		}
		if err := w.cut(int64(all[i].end)); err != nil {
			return false, err
		}
	}
	if !found || last.Scope != w.cfg.Scope.String() {
		return false, nil
	}
	if err := w.adoptTables(&last); err != nil {
		return false, err
	}
	if !slices.Equal(last.Tables, w.cfg.Tables) || !slices.Equal(last.Excluded, w.cfg.Excluded) {
		return true, w.roll()
	}
	return true, nil
}

// readToResume returns a segment and its size. Of one that precedes the store's position, the header is enough.
func (w *Writer) readToResume(n uint64, precedes bool) ([]byte, int64, error) {
	if precedes {
		return w.files.head(n, maxHeader)
	}
	data, err := w.files.read(n)
	return data, int64(len(data)), err
}

// lastUnmarked returns the moment of the last unmarked removal in the commits, or else at.
func lastUnmarked(at protocol.Moment, commits []record) protocol.Moment {
	for _, r := range commits {
		for e := range r.entries() {
			if e.Unmarked() {
				at = e.At
			}
		}
	}
	return at
}

// parseSegment returns a segment's records, of which the first is the header, or none if that can't be read.
func parseSegment(data []byte) (all []record, h header) {
	if all = records(data); len(all) == 0 || json.Unmarshal(all[0].body, &h) != nil {
		return nil, h
	}
	return all, h
}

// startAgain replaces the journal with one that begins now.
func (w *Writer) startAgain() error {
	w.segments, w.unwritten = nil, nil
	w.now.unixNano = max(w.now.unixNano, time.Now().UnixNano())
	for i := range w.cfg.Tables {
		w.cfg.Tables[i].Added = protocol.Moment{}
	}
	if err := Remove(w.files); err != nil {
		return err
	}
	return w.roll()
}

// roll begins a segment.
func (w *Writer) roll() error {
	h := header{Opened: time.Now(), Scope: w.cfg.Scope.String(), Tables: w.cfg.Tables, Excluded: w.cfg.Excluded, Unmarked: w.unmarked}
	body, err := json.Marshal(h)
	if err != nil {
		return err
	}
	data := appendRecord(nil, &w.now, body)
	if err := w.files.replace(w.number+1, data); err != nil {
		return err
	}
	w.number++
	w.segments = append(w.segments, &segment{number: w.number, size: int64(len(data)), opened: h.Opened})
	return nil
}

// rollIfRoom is roll, but goes on in the last segment while the disk is full.
func (w *Writer) rollIfRoom() error {
	if len(w.unwritten) > 0 {
		return nil
	}
	if err := w.roll(); !disk.IsFull(err) {
		return err
	}
	return nil
}

// extend adds data to the last segment, after what is unwritten. If the disk is full, both stay unwritten.
func (w *Writer) extend(data []byte) error {
	s := w.last()
	s.size += int64(len(data))
	if len(w.unwritten) > 0 {
		w.unwritten = append(w.unwritten, data...)
		data = w.unwritten
	}
	if err := w.files.append(s.number, data); !disk.IsFull(err) {
		w.unwritten = nil
		return err
	}
	if len(w.unwritten) == 0 {
		w.unwritten = slices.Clone(data)
	}
	return w.files.truncate(s.number, s.size-int64(len(data))) // a part may have been written
}

func (w *Writer) last() *segment { return w.segments[len(w.segments)-1] }

// cut shortens the last segment.
func (w *Writer) cut(size int64) error {
	s := w.last()
	written := s.size - int64(len(w.unwritten))
	s.size, w.unwritten = size, w.unwritten[:max(size-written, 0)]
	if size >= written {
		return nil
	}
	return w.files.truncate(s.number, size)
}

// check gives the journal up after an error. The next commit or Tidy starts another.
func (w *Writer) check(err error) {
	if err == nil {
		return
	}
	w.segments, w.unwritten = nil, nil
	_ = Remove(w.files) // the next start tries again
	if time.Since(w.warned) > time.Minute {
		w.warned = time.Now()
		w.cfg.Log.Warn("fold: the journal can't be written, so earlier changes can't be reverted from this node", "err", err)
	}
}

// Abandon gives the journal up between Begin and Write, if an error has kept an entry out of it.
func (w *Writer) Abandon(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.check(err)
}

// Source is where the updates of a commit come from.
type Source uint8

const (
	// Live is a watch that follows the log, an audit or a sweep.
	Live Source = iota
	// Repair is a repair, or the re-list after it.
	Repair
	// Load is the store's first load of its log, or a restore from an artifact.
	Load
)

// Begin begins a commit that moves the store to a cursor of a log.
func (w *Writer) Begin(cursor kv.Cursor, log int64, from Source) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.next, w.nextUnmarked = w.now, w.unmarked
	w.body.reset()
	w.next.JournalPosition = protocol.JournalPosition{Commit: w.now.Commit + 1, Cursor: cursor.Revision(), Log: log}
	w.before, w.restart, w.next.repairs = w.now.Cursor, len(w.segments) == 0, false
	switch {
	case from == Live:
	case StartsAgain(w.now.JournalPosition, w.next.JournalPosition, from == Load):
		w.restart, w.nextUnmarked = true, protocol.Moment{}
		w.next.unixNano, w.next.skip = 0, protocol.Skip{Open: !cursor.IsNone()}
	default:
		w.next.repairs, w.next.unixNano = true, max(w.now.unixNano, time.Now().UnixNano())
		if !w.next.skip.Open {
			w.next.skip = protocol.Skip{Open: true, After: w.now.head()}
		}
	}
}

// Arrived is called for each batch of the commit that the watch delivered, in order. It returns the skip of its entries.
func (w *Writer) Arrived(a protocol.Arrival, updates []kv.Update) (skip protocol.Skip) {
	if a.Skip.Open && a.Skip.After.UnixNano == 0 { // the first delivery of a process
		a.Skip.After.UnixNano = w.next.unixNano
	}
	a.CaughtUpBefore = a.CaughtUpBefore && !w.restart && !w.next.repairs
	skip, w.next.skip = w.next.skip.Next(a)
	for i := range updates {
		w.next.unixNano = max(w.next.unixNano, updates[i].UnixNano)
	}
	return skip
}

// Recording reports whether the commit takes entries.
func (w *Writer) Recording() bool { return !w.restart }

// Repeats reports whether a re-list delivers a revision that the store's cursor had passed.
func (w *Writer) Repeats(revision uint64) bool { return w.next.repairs && revision <= w.before }

// Add adds an entry. Those of a key must be in order. It sets e.At if that has no revision.
func (w *Writer) Add(e *Entry) {
	if e.At.Revision == 0 {
		e.At = protocol.Moment{Revision: w.next.Cursor + 1, UnixNano: max(w.next.unixNano, time.Now().UnixNano())}
		w.next.unixNano = e.At.UnixNano
		if w.next.repairs {
			e.At.Revision, e.Skip = w.before+1, w.next.skip
		}
	}
	w.recent.keepOut(e, w.next.Log)
	if e.Unmarked() {
		w.nextUnmarked = e.At
	}
	if e.erases() {
		e.Old, w.erasing = Value{}, true
	}
	w.body.add(e)
}

// Write writes the entries, and appends the op that the commit must include. End must follow.
func (w *Writer) Write(ops []store.Op) []store.Op {
	w.mu.Lock()
	w.undoTo = 0
	if w.restart = w.restart || len(w.segments) == 0; !w.restart {
		w.record = appendRecord(w.record[:0], &w.next, w.body.bytes)
		w.check(w.append(w.record))
	}
	return append(ops, store.Op{Key: store.MetaKey(metaCommit), Value: binary.AppendUvarint(nil, w.next.Commit)})
}

// append writes a record within MaxBytes. If it does not fit by itself, the journal starts again after it.
func (w *Writer) append(record []byte) error {
	size := int64(len(record))
	if s := w.last(); s.used && s.size+size > min(w.cfg.MaxBytes, maxSegment)/segments {
		if err := w.rollIfRoom(); err != nil {
			return err
		}
	}
	s := w.last()
	if w.restart = s.size+size > min(w.cfg.MaxBytes, maxSegment); w.restart {
		return nil
	}
	if err := w.dropWhile(func() bool { return w.size()+size > w.cfg.MaxBytes }); err != nil {
		return err
	}
	w.undoTo, s.used = s.size, true
	return w.extend(record)
}

func (w *Writer) size() (n int64) {
	for _, s := range w.segments {
		n += s.size
	}
	return n
}

// dropWhile removes the oldest segment, but never the last.
func (w *Writer) dropWhile(drop func() bool) (err error) {
	for err == nil && len(w.segments) > 1 && drop() {
		err = w.files.remove(w.segments[0].number)
		w.segments = w.segments[1:]
	}
	return err
}

// maxIdleBuffer is the largest buffer that is kept for the next commit.
const maxIdleBuffer = 256 << 10

// End ends a commit after Write, given its result.
func (w *Writer) End(commitErr error) {
	defer w.mu.Unlock()
	if commitErr == nil {
		w.now, w.unmarked, w.purged = w.next, w.nextUnmarked, w.purged || w.erasing
	}
	switch {
	case commitErr == nil && w.restart:
		w.check(w.startAgain())
	case commitErr != nil && w.undoTo != 0 && len(w.segments) > 0 && !errors.Is(commitErr, store.ErrPoisoned):
		w.check(w.cut(w.undoTo))
	}
	w.erasing = false
	if cap(w.record) > maxIdleBuffer {
		w.body, w.record = body{}, nil
	}
}

// Close erases what is due, and closes the files.
func (w *Writer) Close() {
	w.Tidy()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.check(w.files.close())
}
