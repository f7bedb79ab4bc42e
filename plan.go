package fold

import (
	"google.golang.org/protobuf/proto"

	runtime "github.com/typedfold/fold/runtime"
)

type (
	// Plan holds the differences between wanted rows and the bucket's. A table's method Plan returns one.
	Plan[K Key, V proto.Message] = runtime.Plan[K, V]
	// PlannedChange is one write of a plan.
	PlannedChange[K Key, V proto.Message] = runtime.PlannedChange[K, V]
	// ApplyOption configures a plan's Apply.
	ApplyOption = runtime.ApplyOption
	// LargeChangeError reports a plan that Apply refuses without [Force].
	LargeChangeError = runtime.LargeChangeError
)

var (
	// ErrDuplicate matches the error of a plan after which two rows would have one key, or one value in a unique index.
	ErrDuplicate = runtime.ErrDuplicate
	// ErrOwned matches the error of a plan that would write a row of a session.
	ErrOwned = runtime.ErrOwned
)

// Force lets Apply change or delete more than 30% of ten or more rows, and prune a prefix under which no row is wanted.
func Force() ApplyOption { return runtime.Force() }

// WithProgress has Apply call f after each part that it has sent.
func WithProgress(f func(done, total int)) ApplyOption { return runtime.WithProgress(f) }
