package fold

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/runtime/fleet"
)

// Join makes the node a member of its bucket's fleet, which package fleet, fold wait, fold top --bucket and fold verify
// --fleet then reach through NATS. The name must be unique; "" is the host's name. Labels select nodes, and may be nil.
//
// If NATS is down or denies the role "node" of fold permissions, the node runs on and keeps trying. The option has no effect
// with Config.Buckets.
func Join(name string, labels map[string]string) Option {
	return func(c *Config) { c.joins, c.member.Name, c.member.Labels = true, name, labels }
}

// ForgetAfter limits how long the fleet waits for this node after its last heartbeat. Use it with [Join] where names don't
// come back, as with pods. A node that is cut off from NATS for that long is forgotten too, although it may serve old rows.
// With [StrictReadiness] it is not ready by then. See [fleet.Member].
func ForgetAfter(d time.Duration) Option {
	return func(c *Config) { c.member.ForgetAfter = d }
}

// StrictReadiness makes /readyz fail unless the node follows its bucket or stream. So the node goes out of service while NATS is down.
// By default it stays ready, on the rows that it has.
//
// With [Join], the node must also be in the roster, and have caught up since it got there. Then, if fold wait exits with 0, the node
// serves the change whenever it is ready. [DB.Ready] gives the same answer as /readyz. Reads work whatever that is.
// Such a node also stays ready for up to 12 s while it replaces a lost replica of the bucket, since waits still count it.
//
// A node that starts later and rejects the value follows the table's on_reject. ON_REJECT_DROP_ROW keeps it from serving the old row.
func StrictReadiness() Option {
	return func(c *Config) { c.HTTP.Ready, c.member.Strict = nil, true }
}

// join joins the fleet if the options ask for it. It closes the node if the name or a label is invalid.
func (db *DB[T]) join(ctx context.Context) error {
	c := db.cfg
	if !c.joins || db.nc == nil {
		return nil
	}
	if db.Status().Resumed { // the attempt goes on in the background
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, natsdial.Grace)
		defer cancel()
	}
	js, err := jetStream(db.nc, c.Domain)
	c.member.Logger = c.Logger
	if err == nil {
		err = fleet.Join(ctx, js, c.BucketName, db.Fold, c.member)
	}
	if err != nil {
		return errors.Join(err, db.Close())
	}
	return nil
}
