package fold

import (
	"context"

	"github.com/typedfold/fold/internal/node/place"
)

// Overlap lets a process start while another has the directory open, for a restart without a gap. The new process copies the
// rows and the journal of the running one, which needs neither NATS nor this option there. Both then follow the bucket and run
// their hooks. Stop the old one once Open has returned; its store is then removed.
//
// If the running process gives no copy for 30 s, Open returns store.ErrLocked.
func Overlap() Option { return func(c *Config) { c.overlap = true } }

// inPlace calls start with the place of this process's store in dir. Without an overlap that is dir itself.
func inPlace(ctx context.Context, dir string, c *Config, start func(*place.Place) (*Node, error)) (n *Node, err error) {
	place, err := place.Take(ctx, dir, c.overlap, c.Store, c.Logger)
	if err != nil {
		return nil, err
	}
	if n, err = start(place); err != nil {
		place.Failed()
		return nil, err
	}
	c.member.Overlaps = place.Copied()
	place.Opened(ctx, n.Fold)
	return n, nil
}
