package modelcheck

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"
)

// Options configures a search.
type Options struct {
	// Workers is the number of goroutines; 0 means GOMAXPROCS. It does not affect the result.
	Workers int
	// MaxStates limits the search; 0 means 5,000,000. Exceeding it is an error.
	MaxStates int
	// Exact stores each state's full encoding instead of a 64-bit hash. With hashes and ten million states, the chance that a
	// collision hides a state is three in a million.
	Exact bool
	// Ignore lists the names of properties to skip.
	Ignore []string
}

const defaultMaxStates = 5_000_000

// Validate returns an error if an option is out of range.
func (o Options) Validate() error {
	if o.Workers < 0 || o.MaxStates < 0 || o.MaxStates > maxID {
		return fmt.Errorf("modelcheck options: %d workers, at most %d states; 0 to %d states can be searched", o.Workers, o.MaxStates, maxID)
	}
	return nil
}

func (o Options) workers() int {
	if o.Workers == 0 {
		return runtime.GOMAXPROCS(0)
	}
	return o.Workers
}

func (o Options) maxStates() int {
	if o.MaxStates == 0 {
		return defaultMaxStates
	}
	return o.MaxStates
}

// Violation is a violated property with a shortest counterexample.
type Violation struct {
	Property string
	Trace    Trace
}

// Witness records that a Sometimes property first held after Steps actions.
type Witness struct {
	Property string
	Steps    int
}

// Report is the result of a search.
type Report struct {
	Name string
	// States and Transitions count the distinct states and the transitions between them. Depth is the length of the longest
	// shortest path from an initial state.
	States, Transitions, Depth int
	Elapsed                    time.Duration
	// Violations has at most one entry per property, in a fixed order. A search stops at the first depth with a violation, so
	// the traces have equal length. Reachable and FairEventually are checked only after a complete search without violations.
	Violations []Violation
	// Unwitnessed lists the Sometimes properties that never held in a complete search.
	Unwitnessed []string
	Witnesses   []Witness
	// Vacuous lists the Terminal properties if a complete search found no terminal state.
	Vacuous []string
	// Truncated is set if the model has more than MaxStates states. States then counts only the completed levels.
	Truncated bool
	// Invalid is set if the model or the options are invalid. The report then proves nothing.
	Invalid error
}

// String returns a one-line summary.
func (r Report) String() string {
	return fmt.Sprintf("model %s states %d transitions %d depth %d", r.Name, r.States, r.Transitions, r.Depth)
}

// Err returns nil if the search was complete and no property is violated, unwitnessed or vacuous.
func (r Report) Err() error {
	var errs []error
	if r.Invalid != nil {
		errs = append(errs, fmt.Errorf("model %s: %w", r.Name, r.Invalid))
	}
	for _, v := range r.Violations {
		errs = append(errs, fmt.Errorf("model %s: %q is violated in %d steps:\n%s", r.Name, v.Property, v.Trace.Len(), v.Trace))
	}
	for _, name := range r.Unwitnessed {
		errs = append(errs, fmt.Errorf("model %s: %q never happens in %d states", r.Name, name, r.States))
	}
	for _, name := range r.Vacuous {
		errs = append(errs, fmt.Errorf("model %s: %q is vacuous: none of %d states is terminal", r.Name, name, r.States))
	}
	if r.Truncated {
		errs = append(errs, fmt.Errorf("model %s: truncated after %d states, depth %d; raise MaxStates or make the model smaller", r.Name, r.States, r.Depth))
	}
	return errors.Join(errs...)
}

// Caught returns the length of the counterexample to property or, for a Sometimes property that never held, the depth of
// the search. It returns an error if another property failed first, the search was truncated, or nothing failed.
func (r Report) Caught(property string) (steps int, err error) {
	for _, v := range r.Violations {
		if v.Property == property {
			return v.Trace.Len(), nil
		}
	}
	if r.Invalid == nil && !r.Truncated && len(r.Violations) == 0 {
		if slices.Contains(r.Unwitnessed, property) {
			return r.Depth, nil
		}
		if len(r.Unwitnessed) == 0 {
			return 0, fmt.Errorf("model %s: %q survives %d states", r.Name, property, r.States)
		}
	}
	return 0, fmt.Errorf("model %s: %q is not what is caught: %w", r.Name, property, r.Err())
}
