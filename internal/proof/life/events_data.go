package life

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// The rows of an import. A narrow link takes about a second for each thousand.
const (
	smallImport = 1000
	largeImport = 4000
	// mostImported keeps a long life within the bucket's size limit, which holds about 10,000 rows and the old markers.
	mostImported = 8000
)

// importWhileRoom adds rows that the nodes without a scope must read, unless the bucket has enough of them.
func (w *world) importWhileRoom(ctx context.Context, count int) error {
	if w.imported.Add(int64(count)) > mostImported {
		return nil
	}
	w.logf("import %d rows", count)
	return w.importRows(ctx, "import", count)
}

func importMany(ctx context.Context, w *world, _ choice) error {
	return w.importWhileRoom(ctx, largeImport)
}

// deploy writes rows, and runs fold wait until it passes. A node that is away makes it time out, as it would in a pipeline.
func deploy(ctx context.Context, w *world, _ choice) error {
	if err := errors.Join(w.importWhileRoom(ctx, smallImport), w.putAll(ctx, record.DeployKeys)); err != nil {
		return err
	}
	w.logf("deploy, and wait for the fleet")
	return w.awaitFleet(ctx)
}

// awaitFleet runs fold wait until it passes. The other lanes can keep one node after another away, so it gives up only after a
// whole wait during which no event has ended. The lanes stop when the life's time is up.
func (w *world) awaitFleet(ctx context.Context) error {
	for {
		before := w.eventsOver.Load()
		err := await(ctx, "fold wait to pass", func(ctx context.Context) error { return w.runFleetWait(ctx, 15*time.Second) })
		if err == nil || ctx.Err() != nil || w.eventsOver.Load() == before {
			return err
		}
	}
}

func (w *world) runFleetWait(ctx context.Context, timeout time.Duration) error {
	return w.during(record.Record{Kind: record.FleetWait}, func() error {
		_, err := w.fold(ctx, operator, "wait", "--timeout", timeout.String(), "--bucket", record.Edge)
		return err
	})
}

// writeInvalidValue leaves a value that does not decode in the bucket until a node has rejected it.
// For that time, another key has a value that the function of Follow rejects.
func writeInvalidValue(ctx context.Context, w *world, c choice) error {
	n := c.take(w.nodes)
	defer n.mu.Unlock()
	w.logf("write an invalid value, and delete it once %s has rejected it", n.name())
	if err := w.insist(ctx, record.Row{Key: record.PickyKey, Stamp: record.Unwanted}); err != nil {
		return err
	}
	if err := w.insist(ctx, record.Row{Key: record.BadKey, Invalid: true}); err != nil {
		return err
	}
	err := n.awaitView(ctx, "reject the value", func(v record.View) bool { return slices.Contains(v.Rejected, record.BadKey) })
	return errors.Join(err, sleep(ctx, shortestFault),
		w.insist(ctx, record.Row{Key: record.BadKey, Deleted: true}),
		w.insist(ctx, record.Row{Key: record.PickyKey, Deleted: c.pick%2 == 0}))
}
