package side

import (
	"context"
	"time"
)

// Checker returns the check that Keep repeats.
func (s *Set) Checker(k Kind) func(context.Context, time.Time) error {
	return (&keeper{Set: s, kept: []kept{{kind: k}}}).check
}
