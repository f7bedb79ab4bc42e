package heal

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/natsperm"
	"github.com/typedfold/fold/internal/sys/backoff"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// A fleet's permit is in a bucket of its own: in the data bucket it could age out before a node that is down has seen it.
const (
	permitKey    = "adopt-log"
	permitFormat = 1
)

// Permit allows every node of a bucket to adopt one log. Its fields are as in protocol.FleetPermitSeen.
type Permit struct {
	Format   int    `json:"format"`
	Log      int64  `json:"to_log,string"`
	Revision uint64 `json:"to_revision,string"`
	Issued   int64  `json:"issued,string"`
}

// PermitFor returns the permit to adopt the log as info shows it.
func PermitFor(info kv.LogInfo) Permit {
	return Permit{Format: permitFormat, Log: transport.End(info).Log, Revision: info.Last, Issued: info.ServerTime.UnixNano()}
}

// Write replaces the permit of a bucket's nodes. The first one creates its own bucket, with the same number of replicas.
func (p Permit) Write(ctx context.Context, js jetstream.JetStream, bucket string) error {
	b, err := openBeside(ctx, js, bucket, natsperm.PermitSuffix)
	if err != nil {
		return fmt.Errorf("write permit: %w", err)
	}
	value, _ := json.Marshal(p) // of numbers
	if _, err := b.Put(ctx, permitKey, value, kv.PutOptions{}); err != nil {
		return fmt.Errorf("write permit: %w", err)
	}
	return nil
}

// Applies reports whether p allows a stopped fold with this cursor and log identity to adopt the log.
func (p Permit) Applies(cursor kv.Cursor, known kv.LogIdentity, log kv.LogInfo) bool {
	seen := protocol.FleetPermitSeen{
		To: protocol.Position{Log: p.Log, Revision: p.Revision}, Issued: p.Issued,
		Fold: protocol.Position{Log: known.CreatedUnixNano, Revision: cursor.Revision()}, Log: transport.End(log),
	}
	for _, s := range known.Samples { // the last message is always among them
		seen.Written = max(seen.Written, s.UnixNano)
	}
	return p.Format == permitFormat && protocol.FleetPermitApplies(seen)
}

// maxPermitPause is the time to which the pause between a node's looks for a permit grows, or more in a large fleet.
const maxPermitPause = 15 * time.Second

// ObeyPermits looks for the fleet's permit whenever a changed log has stopped f, until ctx ends. It turns one that applies into
// the store's own permit, which f then uses as it does that of fold adopt-log. local is the store of f.
func ObeyPermits(ctx context.Context, c Config, f *fold.Fold, local store.Getter) {
	permits, err := natskv.LazyBind(c.JS, c.Bucket+natsperm.PermitSuffix, natskv.BucketConfig{})
	if err != nil {
		c.Logger.Warn("fold: this node will not obey fold adopt-log --fleet", "err", err)
		return
	}
	// A new log has no consumers, so the size of the fleet is read while the old one is there.
	nodes, looks, warned := 0, 0, false
	for wait := statusEvery; backoff.Sleep(ctx, wait) == nil; {
		if stop := f.Err(); !errors.Is(stop, kv.ErrLogReplaced) && !errors.Is(stop, kv.ErrLogRewound) {
			if nodes == 0 && f.Status().State == fold.StateLive {
				info, _ := c.Log.Info(ctx) // the fold reports an error
				nodes = max(info.Consumers, 1)
			}
			wait, looks, warned = statusEvery, 0, false
			continue
		}
		var err error
		if looks > 0 { // the first pause spreads the nodes
			err = obey(ctx, c, permits, f, local)
		}
		wait = backoff.Shorten(pace.Interval(backoff.Double(time.Second, looks/3, maxPermitPause), pace.Poll, nodes))
		if looks++; err != nil && !warned && ctx.Err() == nil {
			c.Logger.Warn("fold: the permit of fold adopt-log --fleet can't be used", "bucket", c.Bucket, "err", err, "hint", fold.Hint(err))
			warned = true
		}
	}
}

func obey(ctx context.Context, c Config, permits *natskv.Bucket, f *fold.Fold, local store.Getter) error {
	e, err := permits.Get(ctx, permitKey)
	if errors.Is(err, kv.ErrBucketNotFound) || errors.Is(err, kv.ErrKeyNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	var p Permit
	if json.Unmarshal(e.Value, &p) != nil || p.Format != permitFormat {
		return fmt.Errorf("key %q of bucket %q is not a permit of format %d", permitKey, permits.Name(), permitFormat)
	}
	info, err := c.Log.Info(ctx)
	if err != nil {
		return err
	}
	cursor := f.Cursor()
	known, err := store.LogOf(local)
	if err != nil || f.Err() == nil || !p.Applies(cursor, known, info) {
		return err
	}
	own := repair.Permit{FromLog: known.CreatedUnixNano, FromRevision: cursor.Revision(), ToLog: p.Log, ToRevision: p.Revision, Issued: time.Now().UnixNano()}
	return own.Write(c.Dir)
}
