// Package core gives the packages of this module the parts of a running fold, without methods that users would see.
package core

import (
	"sync/atomic"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/kv/diverge"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

// Parts is embedded by a fold, under a name that is not exported.
type Parts struct {
	follower *follower.Follower
	tasks    task.Group
	parting  diverge.Tracker
	strict   atomic.Bool
}

func (p *Parts) parts() *Parts { return p }

// Fold is a value that embeds Parts.
type Fold interface{ parts() *Parts }

// Follower returns the loop that follows the fold's log.
func Follower(f Fold) *follower.Follower { return f.parts().follower }

// SetFollower is called once, before the fold is shared.
func SetFollower(f Fold, to *follower.Follower) { f.parts().follower = to }

// Tasks returns the fold's background tasks.
func Tasks(f Fold) *task.Group { return &f.parts().tasks }

// Parting returns what compares the fold's mirror with its origin.
func Parting(f Fold) *diverge.Tracker { return &f.parts().parting }

// SetStrict makes every readiness probe of the fold require condition.StrictlyReady.
func SetStrict(f Fold) { f.parts().strict.Store(true) }

// IsStrict reports whether [SetStrict] was called for the fold.
func IsStrict(f Fold) bool { return f.parts().strict.Load() }

// Holdings gives this module's packages what a fold holds for some keys, without a method that applications would see.
// A fold embeds it. The type parameter stands for runtime.Held, since this layer can't import that package.
type Holdings[H any] struct {
	each func(keys []string, visit func(i int, held H)) error
}

func (h *Holdings[H]) holdings() *Holdings[H] { return h }

// NewHoldings returns the Holdings for which [EachHeld] calls each.
func NewHoldings[H any](each func(keys []string, visit func(i int, held H)) error) Holdings[H] {
	return Holdings[H]{each}
}

// EachHeld calls visit with what the fold holds for each key, as of one moment.
func EachHeld[H any](f interface{ holdings() *Holdings[H] }, keys []string, visit func(i int, held H)) error {
	return f.holdings().each(keys, visit)
}

// Plan is embedded by the builder of a fold, as Parts is by the fold.
type Plan struct {
	hasPeers bool
	choice   Choice
}

func (p *Plan) plan() *Plan { return p }

// Builder is a value that embeds Plan.
type Builder interface{ plan() *Plan }

// SetHasPeers sets follower.Config.HasPeers, for a fold that has a table which keeps evicted rows.
func SetHasPeers(b Builder) { b.plan().hasPeers = true }

// HasPeers reports whether [SetHasPeers] was called for the builder.
func HasPeers(b Builder) bool { return b.plan().hasPeers }

// Choice tells a builder how to treat the tables that have not said what a limit means for their rows.
type Choice struct {
	// IsNeeded is true unless the program has passed KeepEvictedRows or Artifacts.
	IsNeeded bool
	// FirstOn is the state of the log if the fold is known to be its first node, and otherwise zero.
	FirstOn kv.LogInfo
}

// ChoiceOf returns the builder's Choice, which may be changed before it starts.
func ChoiceOf(b Builder) *Choice { return &b.plan().choice }
