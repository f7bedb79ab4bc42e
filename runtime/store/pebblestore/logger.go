package pebblestore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/typedfold/fold/internal/store/layout"
	sysdisk "github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/store"
)

// logger adapts slog to pebble.Logger. Pebble expects Fatalf to exit the process; this one poisons
// the store and exits only the goroutine.
type logger struct {
	slog   *slog.Logger
	damage *layout.DamageFlag
	// lastBackground is when an error of a flush or a compaction was last logged.
	lastBackground atomic.Pointer[time.Time]
	// opening makes a failed flush fail Open. Pebble would retry it forever in a tight loop.
	opening atomic.Bool
	// closing ends the waits of patientFS.
	closing atomic.Bool
	// manifest is the number of the last manifest that Pebble has written since Open, or 0.
	manifest atomic.Uint64
	// flushFull is set while flushes fail on a full disk.
	flushFull atomic.Bool
	// flushTimeout is how long flushes may keep failing before the store is poisoned.
	flushTimeout time.Duration
	// writes passes a write from guard to runWrites.
	writes chan func()

	mu     sync.Mutex
	fatal  error
	died   chan struct{} // closed by giveUp, after fatal is set
	giveUp func()
}

func newLogger(l *slog.Logger, flushTimeout time.Duration) *logger {
	died := make(chan struct{})
	return &logger{slog: l, flushTimeout: flushTimeout, writes: make(chan func()), died: died, giveUp: sync.OnceFunc(func() { close(died) })}
}

// Infof logs Pebble's progress messages at debug level.
func (l *logger) Infof(format string, args ...any) { l.write(slog.LevelDebug, format, args) }

// Errorf logs a non-fatal Pebble error.
func (l *logger) Errorf(format string, args ...any) { l.write(slog.LevelError, format, args) }

// backgroundPause is the least time between two lines about failed flushes and compactions, which Pebble retries at once.
const backgroundPause = 10 * time.Second

// background records and logs the error of a flush or a compaction.
func (l *logger) background(err error) {
	if pebble.IsCorruptionError(err) {
		l.damage.Set(fmt.Errorf("%w: %w", store.ErrCorrupt, nameFile(err)))
	}
	last, now := l.lastBackground.Load(), time.Now()
	if (last == nil || now.Sub(*last) >= backgroundPause) && l.lastBackground.CompareAndSwap(last, &now) {
		l.Errorf("background: %v", err)
	}
}

// Fatalf poisons the store and ends the calling goroutine, with its deferred calls.
func (l *logger) Fatalf(format string, args ...any) {
	l.write(slog.LevelError, format, args)
	l.poison(poisonError(format, args...))
	runtime.Goexit()
}

// poisonError returns an ErrPoisoned that also matches ErrDiskFull if an argument is the error of a full disk.
func poisonError(format string, args ...any) error {
	text := pebbleText(format, args...)
	for _, arg := range args {
		if err, ok := arg.(error); ok && sysdisk.IsFull(err) {
			return fmt.Errorf("%w: %w: %s", store.ErrPoisoned, store.ErrDiskFull, text)
		}
	}
	return fmt.Errorf("%w: %s", store.ErrPoisoned, text)
}

func (l *logger) write(level slog.Level, format string, args []any) {
	if l.slog.Enabled(context.Background(), level) {
		l.slog.Log(context.Background(), level, strings.TrimSpace(pebbleText(format, args...)), "component", Backend)
	}
}

// poison fails all further writes and abandons those in progress. It returns the first cause.
func (l *logger) poison(err error) error {
	defer l.giveUp()
	return l.setFatal(nameFile(err))
}

// poisonGrace is how long poisonGently lets writes go on.
const poisonGrace = 5 * time.Second

// poisonGently is poison, but lets a commit that is under way finish, so that reads don't change after its Apply returns.
func (l *logger) poisonGently(err error) {
	l.setFatal(err)
	time.AfterFunc(poisonGrace, l.giveUp)
}

func (l *logger) setFatal(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fatal == nil {
		l.fatal = err
	}
	return l.fatal
}

// fatalError returns the error that poisoned the store, or nil.
func (l *logger) fatalError() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.fatal
}

func (l *logger) isFatal() bool { return l != nil && l.fatalError() != nil }

// runWrites runs writes for guard until ctx ends. A new goroutine would have to grow its stack for each commit.
// Nothing may wait for runWrites to return, since an abandoned write may never do so.
func (l *logger) runWrites(ctx context.Context) {
	for {
		select {
		case write := <-l.writes:
			write()
		case <-ctx.Done():
			return
		}
	}
}

// guard runs the write fn on another goroutine, which Fatalf can exit. If the store is poisoned
// meanwhile, guard abandons fn, which might wait forever for a flush.
func (l *logger) guard(fn func() error) error {
	if err := l.fatalError(); err != nil {
		return err
	}
	done := make(chan error, 1)
	write := func() {
		returned := false
		var err error
		defer func() {
			if p := recover(); p != nil {
				err = l.poison(poisonError("pebble panicked: %v", p))
			} else if !returned {
				err = l.fatalError()
			}
			done <- err
		}()
		err = fn()
		returned = true
	}
	select {
	case l.writes <- write:
	default: // runWrites is busy, or does not run
		go write()
	}
	select {
	case err := <-done:
		if fatal := l.fatalError(); fatal != nil {
			return fatal
		}
		return fileowner.Explain(markDiskFull(nameFile(err)))
	case <-l.died:
		return l.fatalError()
	}
}

// markDiskFull makes the system's error of a full disk match store.ErrDiskFull.
func markDiskFull(err error) error {
	if sysdisk.IsFull(err) && !errors.Is(err, store.ErrDiskFull) {
		return fmt.Errorf("%w: %w", store.ErrDiskFull, err)
	}
	return err
}

// events combines user with the store's listener, which makes a read return corruption as an error
// where Pebble would exit the process.
func (l *logger) events(user *pebble.EventListener) *pebble.EventListener {
	var flushed atomic.Pointer[error]     // last flush error; an empty flush has one too, but no background error
	var failing atomic.Pointer[time.Time] // when flushes began to fail, or nil
	own := &pebble.EventListener{
		BackgroundError: func(err error) {
			l.background(err)
			if last := flushed.Load(); last == nil || !errors.Is(err, *last) {
				return
			}
			if l.opening.Load() {
				l.poison(fmt.Errorf("%w: flush the write-ahead log: %w", store.ErrPoisoned, err))
				runtime.Goexit()
			}
			now := time.Now()
			failing.CompareAndSwap(nil, &now)
			// Flushes may keep failing on a full disk: space can be freed, and until then Apply fails instead of blocking.
			if since := failing.Load(); since != nil && now.Sub(*since) >= l.flushTimeout && !sysdisk.IsFull(err) && !isOutOfDescriptors(err) {
				l.poison(fmt.Errorf("%w: flushes have failed for %v: %w", store.ErrPoisoned, now.Sub(*since).Round(time.Millisecond), err))
				runtime.Goexit()
			}
		},
		DataCorruption: func(i pebble.DataCorruptionInfo) {
			l.damage.Set(fmt.Errorf("%w: %s: %w", store.ErrCorrupt, i.Path, i.Details))
		},
		DiskSlow: func(i pebble.DiskSlowInfo) {
			l.slog.Warn("slow disk", "component", Backend, "path", i.Path, "operation", i.OpType.String(), "duration", i.Duration)
		},
		ManifestCreated: func(i pebble.ManifestCreateInfo) {
			if i.Err == nil {
				l.manifest.Store(uint64(i.FileNum))
			}
		},
		FlushEnd: func(i pebble.FlushInfo) {
			l.flushFull.Store(sysdisk.IsFull(i.Err))
			if i.Err != nil {
				flushed.Store(&i.Err)
			} else {
				failing.Store(nil)
			}
		},
	}
	if user == nil {
		return own
	}
	tee := pebble.TeeEventListener(*own, *user)
	return &tee
}
