package storedir

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
)

// Inspect looks for damage before the store is opened, and sets a damaged store aside. It changes nothing in a sound one.
// A store that may be the only copy of its rows stays. If that does not open, Inspect returns ErrOnlyCopy.
func (p *Place) Inspect(ctx context.Context) error {
	if !p.writesFiles() {
		return nil
	}
	if found := p.dir().Damage(); found != nil {
		return p.handleDamage(ctx, found)
	}
	return nil
}

// Recover is Inspect after a start that has failed and has closed the store. It returns nil if the cause was damage and the node
// may start again, which happens at most once. Otherwise it returns the error for the user.
func (p *Place) Recover(ctx context.Context, failure error) error {
	switch {
	case p.onlyCopy != nil:
		return errors.Join(p.onlyCopy, failure)
	case !p.writesFiles(), p.metDamage, !p.isDamage(failure):
		return failure
	}
	return p.handleDamage(ctx, failure)
}

// isDamage reports whether a start has failed with a damaged store.
func (p *Place) isDamage(err error) bool {
	if p.store != nil && capability.Of(p.store).Damage.Err() != nil {
		return true
	}
	// The user's code may return the error of another store.
	users := errors.As(err, new(*runtime.HookError)) || errors.As(err, new(*runtime.ApplyError))
	return errors.Is(err, store.ErrCorrupt) && !users
}

// handleDamage returns nil if the node can start, on a new store or on the damaged one.
func (p *Place) handleDamage(ctx context.Context, found error) error {
	p.metDamage = true
	foldRan := p.store != nil
	switch err := p.setAside(ctx, found); {
	case err == nil && foldRan && p.opts.HasHooks: // a hook would keep the old rows that the new store lacks
		return &startAgainError{found}
	case err == nil:
		return nil
	case !errors.Is(err, ErrOnlyCopy) || foldRan || !p.dir().Opens():
		return err
	case p.dir().ClearIfSound(ctx, checkRows):
		p.opts.Logger.Warn("fold: the store was damaged in an earlier run, but all of it can be read now", "store", p.Path)
	default:
		p.damage, p.onlyCopy = found, err
	}
	return nil
}

func (p *Place) setAside(ctx context.Context, found error) error {
	log, err := p.opts.Source()
	if err == nil {
		err = p.dir().SetAside(ctx, log)
	}
	if refusal, ok := errors.AsType[*Refusal](err); ok {
		return newOnlyCopyError(refusal, log, found)
	}
	if err != nil {
		return fmt.Errorf("set the damaged store aside: %w; the damage: %w", err, found)
	}
	p.opts.Logger.Warn("fold: the damaged store was set aside, and its rows are loaded again; check the disk", "kept_in", p.dir().Aside(), "damage", found.Error())
	return nil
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
