// Package permit stores and obeys the fleet's permit: an operator's approval for stopped nodes to replace their rows
// with those of a re-created or restored bucket. The record of a running fold recover is stored beside it.
package permit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime"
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

// Permit allows every node of a bucket to adopt one log. Its fields are as in settle.PermitSeen.
type Permit struct {
	Format   int    `json:"format"`
	Log      int64  `json:"to_log,string"`
	Revision uint64 `json:"to_revision,string"`
	Issued   int64  `json:"issued,string"`
	// Written is the time of the message at Revision. Older releases neither write nor read it.
	Written int64 `json:"to_written,string,omitempty"`
	// Checked is the scope of the store that the operator has compared with the bucket. If it is set, a node keeps
	// its other rows and deletes until somebody has written them back. Older releases neither write nor read it.
	Checked string `json:"checked_scope,omitempty"`
	// StoreWritten is the server's time of the last message that this store had applied. Older releases neither write
	// nor read it.
	StoreWritten int64 `json:"store_written,string,omitempty"`
	// WrittenBack, if it is set, lists every store from which the bucket was refilled. A node that was further than
	// those warns of what it loses. Older releases neither write nor read it.
	WrittenBack []WrittenStore `json:"written_back,omitempty"`
	// KeptTo is that of repair.Permit, for the nodes that have followed the log with the creation time KeptLog.
	KeptLog int64  `json:"kept_log,string,omitempty"`
	KeptTo  uint64 `json:"kept_to,string,omitempty"`
	// Whole is for the nodes whose keys are all in WrittenBack.
	Whole repair.Whole `json:"whole,omitzero"`
}

// WrittenStore is a store whose changes the bucket has, apart from the keys that a further one has too.
type WrittenStore struct {
	// Scope is as from kv.Scope.String.
	Scope string `json:"scope"`
	// Log is the creation time of the log that the store has followed, and Revision the store's cursor.
	Log      int64  `json:"log,string"`
	Revision uint64 `json:"revision,string"`
}

// For returns the permit to adopt the log as info shows it.
func For(info kv.LogInfo) Permit {
	return Permit{
		Format: permitFormat, Log: transport.End(info).Log, Revision: info.Last,
		Issued: info.ServerTime.UnixNano(), Written: lastWritten(info),
	}
}

func lastWritten(info kv.LogInfo) int64 {
	if info.LastTime.IsZero() {
		return 0
	}
	return info.LastTime.UnixNano()
}

// Write replaces the permit of a bucket's nodes. The first one creates its own bucket.
func (p Permit) Write(ctx context.Context, js jetstream.JetStream, bucket string) error {
	value, _ := json.Marshal(p) // it can't fail
	b, _, err := openPermits(ctx, js, bucket, len(value))
	if err != nil {
		return fmt.Errorf("write permit: %w", err)
	}
	if _, err := b.Put(ctx, permitKey, value, kv.PutOptions{}); err != nil {
		return fmt.Errorf("write permit: %w", err)
	}
	return nil
}

// Applies reports whether p allows a stopped fold with this cursor and log identity to adopt the log.
func (p Permit) Applies(cursor kv.Cursor, known kv.LogIdentity, log kv.LogInfo) bool {
	seen := settle.PermitSeen{ToWritten: p.Written, LogWritten: lastWritten(log),
		FleetPermitSeen: protocol.FleetPermitSeen{
			To: protocol.Position{Log: p.Log, Revision: p.Revision}, Issued: p.Issued,
			Fold: protocol.Position{Log: known.CreatedUnixNano, Revision: cursor.Revision()}, Log: transport.End(log),
		}}
	for _, s := range known.Samples { // the last message is always among them
		seen.Written = max(seen.Written, s.UnixNano)
		if s.Revision == cursor.Revision() {
			seen.FoldWritten = s.UnixNano
		}
	}
	return p.Format == permitFormat && settle.PermitApplies(seen)
}

// LastObeyed returns the last permit after which the store at a path has caught up. A new store has one with the log
// and the server's time of its first load. Otherwise it returns the zero value.
func LastObeyed(storePath string) (used repair.Permit) {
	text, _ := os.ReadFile(store.SidePath(storePath, layout.UsedPermitFile))
	_ = json.Unmarshal(text, &used) // an unreadable one counts as none
	return used
}

// IsSpent reports whether a store has followed p's log since p was issued, given its LastObeyed. If its node has
// stopped since, the cause is another loss.
func (p Permit) IsSpent(used repair.Permit) bool {
	return p.Log == used.ToLog && p.Issued <= used.ServerTime
}

// LeavesOut reports whether the bucket was refilled only from stores of other logs than the one given.
func (p Permit) LeavesOut(log int64) bool {
	return len(p.WrittenBack) > 0 && log != 0 && len(p.storesOf(log)) == 0
}

// maxPermitPause is the time to which the pause between a node's looks for a permit grows, or more in a large fleet.
const maxPermitPause = 15 * time.Second

// Obey adds a task that looks for the fleet's permit while a changed log has stopped f. It turns one that applies into
// the store's own permit, which f then uses as it does that of fold adopt-log. local is the store of f.
func Obey(c base.Config, f *runtime.Fold, local store.Getter) {
	g, looks := core.Tasks(f), 0
	var guard lastCopyGuard
	var mu sync.Mutex // guards guard
	obeyAlone := func(ctx context.Context) error {
		mu.Lock()
		defer mu.Unlock()
		return obey(ctx, c, f, local, &guard)
	}

	look := func(ctx context.Context) (next task.Next, err error) {
		if stop := f.Err(); !isLogChange(stop) {
			looks = 0
			if stop != nil { // the fold may retry, and no signal tells when one error replaces another
				next = task.After(time.Second)
			}
			return next, nil
		}
		if looks > 0 { // the first pause spreads the nodes
			err = obeyAlone(ctx)
		}
		pause := g.Stretch(task.Pace{Least: backoff.Double(time.Second, looks/3, maxPermitPause), Share: pace.Poll})
		looks++
		return task.Next{At: time.Now(), Rest: backoff.Shorten(pause)}, err
	}
	g.Add(task.Task{Name: "obey permits", Part: failure.Permit, Do: look, Wake: []*task.Signal{&g.Changed}})

	// With a short max age, the rows that were written back would not outlast the pause between two looks.
	lookNow := func(ctx context.Context) (task.Next, error) {
		if !isLogChange(f.Err()) {
			return task.Next{}, nil
		}
		_ = obeyAlone(ctx) // the next look reports an error
		return task.Next{Rest: time.Second}, nil
	}
	g.Add(task.Task{
		Name: "obey a new permit", Do: lookNow, Wake: []*task.Signal{&g.Permitted}, Spread: task.Pace{Share: pace.Poll},
	})
}

func isLogChange(err error) bool {
	return errors.Is(err, kv.ErrLogReplaced) || errors.Is(err, kv.ErrLogRewound)
}

// Read returns the fleet's permit, or false if there is none.
func Read(ctx context.Context, js jetstream.JetStream, bucket string) (p Permit, ok bool, err error) {
	value, found, err := readBesidePermit(ctx, js, bucket, permitKey)
	if !found {
		return p, false, err
	}
	if json.Unmarshal(value, &p) != nil || p.Format != permitFormat {
		const text = "key %q of bucket %q is not a permit of format %d"
		return p, false, fmt.Errorf(text, permitKey, sidebucket.Permit.Bucket(bucket), permitFormat)
	}
	return p, true, nil
}

// Of returns the fleet's permit, and whether it is for a store with this cursor and log identity.
func Of(
	ctx context.Context, js jetstream.JetStream, cursor kv.Cursor, known kv.LogIdentity, log kv.LogInfo,
) (Permit, bool, error) {
	p, ok, err := Read(ctx, js, log.Bucket)
	return p, ok && p.Applies(cursor, known, log), err
}

// Exists reports whether the fleet has a permit for a store with this cursor and log identity. It returns false if
// the permit can't be read.
func Exists(
	ctx context.Context, js jetstream.JetStream, cursor kv.Cursor, known kv.LogIdentity, log kv.LogInfo,
) bool {
	_, applies, _ := Of(ctx, js, cursor, known, log)
	return applies
}

// Permitted reports whether the fleet's permit allows a store that is not open to adopt the log. A permit that can't be read
// allows nothing. The store's keys are unknown, so if it has rows and the permit was not forced, the bucket must have
// some row in scope.
func Permitted(
	ctx context.Context, js jetstream.JetStream, scope kv.Scope, hasRows bool, cursor kv.Cursor, known kv.LogIdentity,
	log kv.LogInfo,
) bool {
	p, ok, _ := Read(ctx, js, log.Bucket)
	if !ok || !p.Applies(cursor, known, log) {
		return false
	}
	if p.Checked == "" || !hasRows {
		return true
	}
	if checked, err := kv.ParseScope(p.Checked); err == nil && checked.Covers(scope) {
		return true
	}

	b, err := natskv.LazyBind(js, log.Bucket, natskv.BucketConfig{})
	if err != nil {
		return false
	}
	for _, err := range b.Keys(ctx, scope) {
		return err == nil
	}
	return false
}

func obey(ctx context.Context, c base.Config, f *runtime.Fold, local store.Getter, guard *lastCopyGuard) error {
	p, ok, err := Read(ctx, c.JS, c.Bucket)
	if !ok || p.IsSpent(LastObeyed(c.Dir)) {
		return err
	}
	info, err := c.Log.Info(ctx)
	if err != nil {
		return err
	}
	cursor := f.Cursor()
	known, err := layout.Log(local)
	if err != nil || f.Err() == nil || !p.Applies(cursor, known, info) {
		return err
	}
	if err := guard.check(ctx, c, f, p, info); err != nil {
		return err
	}
	expectPermit(ctx, f, p)
	own := repair.Permit{FromLog: known.CreatedUnixNano, FromRevision: cursor.Revision(), ToLog: p.Log, ToRevision: p.Revision, Issued: time.Now().UnixNano()}
	own.ServerTime = p.Issued
	if p.KeptLog == known.CreatedUnixNano {
		own.KeptTo = p.KeptTo
	}
	if p.storesOf(known.CreatedUnixNano).cover(core.Follower(f).Scope(), 0) {
		own.Whole = p.Whole
	}
	return own.Write(c.Dir)
}
