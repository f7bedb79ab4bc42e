package sidebucket

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/sys/task"
)

// Checker returns the check that Keep repeats.
func (s *Set) Checker(k Kind) func(context.Context, time.Time) error {
	return (&keeper{Set: s, tasks: new(task.Group), kept: []kept{{kind: k}}}).check
}
