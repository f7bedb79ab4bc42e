package fold

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/fold/heal"
	"github.com/typedfold/fold/internal/fold/task"
	"github.com/typedfold/fold/internal/node/place"
	"github.com/typedfold/fold/internal/projection"
	"github.com/typedfold/fold/internal/store/layout"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// ErrOnlyCopy means that a damaged store was left in place, because its rows may exist nowhere else. The error says why, and
// also matches store.ErrCorrupt.
var ErrOnlyCopy = errors.New("the store is damaged and may be the only copy of its rows")

// reloader starts a node, and replaces its store if that is damaged.
type reloader struct {
	dir string
	c   *Config
	// log returns where the rows come from. It is called only for a damaged store.
	log func() (place.Log, error)
}

// startNode calls the function startNode, for a second time if the first has found damage.
func (r reloader) startNode(ctx context.Context, missing func(error) error, start func(runtime.Store) (*runtime.Fold, error)) (*Node, error) {
	if r.dir == "" || r.c.Store.ReadOnly {
		return startNode(ctx, r.dir, r.c, missing, start)
	}
	files := place.NewDir(r.c.Store.FS, r.dir)
	var opened runtime.Store // set once start has been called
	try := func(knownDamage error) (*Node, error) {
		n, err := startNode(ctx, r.dir, r.c, missing, func(s runtime.Store) (*runtime.Fold, error) {
			if knownDamage != nil {
				layout.DamageOf(s).Set(knownDamage)
			} else if err := files.Begin(ctx, s); err != nil {
				return nil, err
			}
			opened = s
			return start(s)
		})
		if err == nil {
			files.Record(task.Of(n), opened)
		}
		return n, err
	}

	found := files.Damage()
	if found == nil {
		n, err := try(nil)
		if err == nil || !isDamaged(opened, err) {
			return n, err
		}
		found = err
	}
	kept := r.setAside(ctx, files, found)
	switch {
	case kept == nil && opened != nil && len(r.c.hooked) > 0: // a hook would keep the old rows that the new store lacks
		return nil, &startAgainError{found}
	case kept == nil:
		return try(nil)
	case !errors.Is(kept, ErrOnlyCopy) || opened != nil || !files.Opens():
		return nil, kept
	case files.ClearIfSound(ctx, checkRows):
		r.c.Logger.Warn("fold: the store was damaged in an earlier run, but all of it can be read now", "store", r.dir)
		return try(nil)
	}
	n, err := try(found)
	if err != nil {
		return nil, errors.Join(kept, err)
	}
	r.c.Logger.Error("fold: serving what can be read of a damaged store; the node is not ready", "store", r.dir, "err", kept.Error(), "hint", Hint(kept))
	return n, nil
}

// checkRows returns an error if a record does not parse, or an index entry has no row.
func checkRows(ctx context.Context, g store.Getter) error {
	if _, err := runtime.DigestOf(ctx, g); err != nil {
		return err
	}
	report, _, err := runtime.CheckIndexes(ctx, g)
	if err != nil {
		return err
	}
	return report.Err()
}

// isDamaged reports whether a start failed with a damaged store. s is nil if it did not open.
func isDamaged(s runtime.Store, err error) bool {
	if layout.DamageOf(s).Err() != nil {
		return true
	}
	// The user's code may return the error of another store.
	users := errors.As(err, new(*runtime.HookError)) || errors.As(err, new(*runtime.ApplyError))
	return errors.Is(err, store.ErrCorrupt) && !users
}

func (r reloader) setAside(ctx context.Context, files place.Dir, found error) error {
	log, err := r.log()
	if err == nil {
		log.Scope, log.Repair, log.Creates = r.c.Scope, r.c.Repair, r.c.create
		err = files.SetAside(ctx, log)
	}
	if refusal, ok := errors.AsType[*place.Refusal](err); ok {
		return newOnlyCopyError(refusal, log, found)
	}
	if err != nil {
		return fmt.Errorf("set the damaged store aside: %w; the damage: %w", err, found)
	}
	r.c.Logger.Warn("fold: the damaged store was set aside, and its rows are loaded again; check the disk", "kept_in", files.Aside(), "damage", found.Error())
	return nil
}

// reloader returns that of a bucket's node.
func (db *DB[T]) reloader(dir string, c *Config, onNATS bool) reloader {
	return reloader{dir, c, func() (log place.Log, err error) {
		if onNATS {
			log.Permitted = func(ctx context.Context, cursor kv.Cursor, known kv.LogIdentity, info kv.LogInfo) bool {
				js, err := jetStream(db.nc, c.Domain)
				return err == nil && heal.Permitted(ctx, js, cursor, known, info)
			}
		}
		log.Watcher, err = c.Buckets(c.BucketName, c.NATS, false)
		return log, err
	}}
}

// streamReloader returns the reloader of a projection.
func streamReloader(dir string, c *Config, stream any) reloader {
	return reloader{dir, c, func() (place.Log, error) {
		s, ok := stream.(interface{ Log() runtime.StreamLog })
		if !ok {
			return place.Log{}, fmt.Errorf("%T is not a generated stream", stream)
		}
		return place.Log{Watcher: projection.Source{Log: s.Log()}, Stream: true}, nil
	}}
}

// onlyCopyError matches ErrOnlyCopy.
type onlyCopyError struct {
	why, found error
	hint       string
}

// hintAdopt needs another node, since the commands may not be able to read the damaged store.
const hintAdopt = "on a node with an undamaged store in $STORE, run `fold restore-bucket \"$STORE\" --keep-later` if the bucket lost writes, " +
	"and then `fold adopt-log --fleet \"$STORE\"`; then start this node again; without such a node, restore the store from a backup"

func newOnlyCopyError(r *place.Refusal, from place.Log, found error) error {
	log, stream := "bucket", from.Stream
	if stream {
		log = "stream"
	}
	why, hint := "", "restore the store from a backup or from another node"
	switch r.Verdict {
	case place.NoAnswer:
		why, hint = "NATS does not answer", "start again once the "+log+" can be read, which loads the rows again"
		if stream {
			why = "the stream can't be read"
		}
	case place.Gone:
		why = "the bucket is gone"
	case place.UnknownOrigin:
		why = "no file says which " + log + " it was loaded from"
	case place.Replaced:
		why = "the " + log + " was replaced"
	case place.Rewound:
		why = "the " + log + " was rewound"
	case place.Emptied:
		why, hint = "the bucket was emptied", "start again once the bucket has its rows back"
	case place.Evicted:
		why = "the bucket may have evicted rows that no peer can give"
		if stream {
			why = "the stream was trimmed"
		} else {
			hint = "start again with fold.Artifacts while a healthy node runs with that option, or " + hint
		}
	}
	if from.Permitted != nil {
		switch r.Verdict {
		case place.Gone:
			hint = "create the bucket again; " + hintAdopt
		case place.Replaced, place.Rewound:
			hint = hintAdopt
		}
	}
	e := &onlyCopyError{errors.New(why), found, hint + "; to go on with only what the " + log + " has, start with an empty directory"}
	if r.Err != nil {
		e.why = fmt.Errorf("%s: %w", why, r.Err)
	}
	return e
}

func (e *onlyCopyError) Error() string {
	return fmt.Sprintf("%v: %v; the damage: %v", ErrOnlyCopy, e.why, e.found)
}

func (e *onlyCopyError) Unwrap() []error {
	return []error{ErrOnlyCopy, store.ErrCorrupt, e.why, e.found}
}

// Hint returns advice for the operator.
func (e *onlyCopyError) Hint() string { return e.hint }

// startAgainError ends a start that found damage after hooks may have run.
type startAgainError struct{ found error }

func (e *startAgainError) Error() string {
	return fmt.Sprintf("the damaged store was set aside, but hooks may have received some of its rows: %v", e.found)
}

func (e *startAgainError) Unwrap() []error { return []error{store.ErrCorrupt, e.found} }

// Hint returns advice for the operator.
func (e *startAgainError) Hint() string { return "restart the process, which loads the rows again" }
