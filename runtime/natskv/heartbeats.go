package natskv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/hedge"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

var _ kv.Coordinator = (*Bucket)(nil)

// Heartbeats opens the bucket <name>-owners, or for a mirror that of its origin. It is created with this bucket's storage,
// replicas and placement, and only while this bucket exists. If the account has no room for it, or another program's bucket has
// its name, the error is a *kv.UnsupportedError. See [kv.Coordinator].
func (b *Bucket) Heartbeats(ctx context.Context, create bool) (kv.Bucket, error) {
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	b, err := b.writeTarget(ctx)
	if err == nil {
		err = b.checkNotPromoted(ctx)
	}
	if err != nil {
		return nil, err
	}
	// Processes that used different heartbeat buckets for the same rows would delete the rows of each other's live sessions.
	data := b.stream.Settings.Load().Config
	switch {
	case data.Mirror != nil:
		return nil, fmt.Errorf("bucket %q: the heartbeats are beside its origin %s, which can't be reached", b.name, data.Mirror.Name)
	case len(data.Sources) > 0:
		return nil, b.stream.Unsupported("heartbeats", "Sources", "sources rows from other streams",
			"open sessions and campaign on the bucket that the rows are written to")
	}
	// Each node with an owned table tries to be a cleaner, for which its user need not have the role. The other callers
	// report a denial themselves.
	leases := "." + sidebucket.Heartbeats.Bucket(b.name) + "." + bucket.CleanerPrefix
	natsperm.Expect(b.api.Conn, ".STREAM.INFO."+sidebucket.Heartbeats.Stream(b.name), leases)
	beats, err := LazyBind(b.js, sidebucket.Heartbeats.Bucket(b.name), BucketConfig{AtomicPublish: Off, MaxControlLine: b.cfg.MaxControlLine, Timeout: b.cfg.Timeout})
	if err != nil {
		return nil, err
	}
	beats.api.Heartbeats = true
	beats.via = b
	if err := beats.stream.Connected(ctx); err != nil {
		return nil, err
	}
	set := sidebucket.Of(b.js, b.name, natsperm.Request)
	find := set.Find
	if create {
		find = set.Ensure
	}
	if _, err := find(ctx, sidebucket.Heartbeats); err != nil {
		return nil, asRefusal(err)
	}
	if err := beats.ready(ctx); err != nil {
		return nil, err
	}
	useHedging(b, beats)
	return &heartbeats{Bucket: beats, set: set, data: b.name}, nil
}

// asRefusal returns a *kv.UnsupportedError if there can be no heartbeat bucket until an operator acts, and otherwise err.
func asRefusal(err error) error {
	e, ok := errors.AsType[*sidebucket.Error](err)
	switch {
	case ok && errors.Is(e, sidebucket.ErrNoRoom):
		return &kv.UnsupportedError{Op: "create bucket", Setting: e.Limit, Detail: e.Error(), Advice: e.Hint()}
	case ok && errors.Is(e, sidebucket.ErrForeign):
		return &kv.UnsupportedError{Op: "heartbeats", Setting: "Name", Detail: e.Error(), Advice: e.Hint()}
	}
	return err
}

// heartbeats is the heartbeat bucket of the bucket data. It implements sessions.Bounded, which describes its methods.
type heartbeats struct {
	*Bucket
	set  *sidebucket.Set
	data string
}

// fullError is a write that the heartbeat bucket has no room for.
type fullError struct{ limitError }

func (*fullError) Full() bool { return true }

func (h *heartbeats) Put(ctx context.Context, key string, value []byte, o kv.PutOptions) (kv.Version, error) {
	return h.beat(ctx, "put", kv.BatchOp{Kind: kv.BatchPut, Key: key, Value: value, Put: o})
}

func (h *heartbeats) Update(ctx context.Context, key string, value []byte, at kv.Version, o kv.PutOptions) (kv.Version, error) {
	return h.beat(ctx, "update", kv.BatchOp{Kind: kv.BatchUpdate, Key: key, Value: value, At: at, Put: o})
}

// beat is write, with the TTL only if the bucket allows it.
//
// A value with a TTL is stored without it first. Once a key's last message is gone, a server's crash can bring back the one
// before. That must not be a heartbeat, since the end of a session is final.
func (h *heartbeats) beat(ctx context.Context, name string, op kv.BatchOp) (kv.Version, error) {
	ttl := op.Put.TTL
	op.Put.TTL = 0
	v, err := h.writeBeat(ctx, name, op)
	if err == nil && ttl != 0 && h.stream.Settings.Load().Config.AllowMsgTTL {
		// After a failure the key stays until a cleaner removes it.
		if expiring, err := h.Bucket.Update(ctx, op.Key, op.Value, v, kv.PutOptions{TTL: ttl}); err == nil {
			return expiring, nil
		}
	}
	return v, h.explainFull(err)
}

// explainFull returns a *fullError if err is that of a full bucket, and otherwise err.
func (h *heartbeats) explainFull(err error) error {
	if !isFull(err) {
		return err
	}
	hint := fmt.Sprintf("nodes with the role session make room, if they have the rights that "+
		"`fold permissions --role session --bucket %[1]s` prints; "+
		"to enlarge the bucket, run with the role owner: fold bucket check %[1]s --fix",
		h.data+jsapi.FlagText(h.api.Prefix))
	return &fullError{limitError{err, hint}}
}

// WriteLock is for sessions.LockBucket. Unlike beat it writes once.
func (h *heartbeats) WriteLock(
	ctx context.Context, key string, value []byte, at kv.Version, ttl time.Duration,
) (_ kv.Version, expires bool, err error) {
	op := kv.BatchOp{Kind: kv.BatchUpdate, Key: key, Value: value, At: at}
	if expires = h.stream.Settings.Load().Config.AllowMsgTTL; expires {
		op.Put.TTL = ttl
	}
	v, err := h.writeBeat(ctx, "update", op)
	return v, expires, h.explainFull(err)
}

// RoomForLocks is for sessions.LockBucket. Locks leave an eighth of the bucket free, since a full one refuses heartbeats.
func (h *heartbeats) RoomForLocks(ctx context.Context) error {
	info, err := h.stream.ReadSettings(ctx)
	if err != nil {
		return jsclient.AsBucketError(h.name, err)
	}
	used, limit := int64(info.State.Bytes), info.Config.MaxBytes
	if limit <= 0 || used <= limit-limit/8 {
		return nil
	}
	hint := "hold fewer locks at once; to enlarge the bucket, run with the role owner: " +
		"`fold bucket check " + h.data + jsapi.FlagText(h.api.Prefix) + " --fix`"
	if !info.Config.AllowMsgTTL {
		hint += "; the bucket has no message TTLs, so a node needs the role session to remove the keys of its locks"
	}
	err = fmt.Errorf("bucket %q has no room for another lock: its %d keys use %d of %d bytes",
		h.name, info.State.NumSubjects, used, limit)
	return &fullError{limitError{err, hint}}
}

// Room returns an error for a bucket that may be another program's, so that nothing is removed from it.
func (h *heartbeats) Room(ctx context.Context) (full bool, written time.Time, err error) {
	found, err := h.set.Find(ctx, sidebucket.Heartbeats)
	if err != nil {
		return false, written, err
	}
	if !found.Proven {
		return false, written, fmt.Errorf("bucket %q has no heartbeats", h.name)
	}
	h.stream.CacheSettings(found.Info)
	c, s := &found.Info.Config, &found.Info.State
	spare := max(c.MaxBytes/64, headerRoom) // a cluster also counts the writes in flight
	full = c.MaxBytes > 0 && int64(s.Bytes) > c.MaxBytes-spare || c.MaxMsgs > 0 && int64(s.Msgs) >= c.MaxMsgs
	return full, s.LastTime, nil
}

// Remove prefers a write that expires, which saves the request for a purge.
func (h *heartbeats) Remove(ctx context.Context, key string, at kv.Version, last []byte) error {
	if err := kv.WritableKey(key); err != nil { // a wildcard would purge other keys
		return err
	}
	var o kv.PutOptions
	if h.stream.Settings.Load().Config.AllowMsgTTL {
		o.TTL = time.Second
	}
	// The write also precedes a purge, so that a server's crash can bring back only the value at that version.
	switch written, err := h.Bucket.Update(ctx, key, last, at, o); {
	case errors.Is(err, kv.ErrConflict):
		return nil
	case isFull(err) && !errors.Is(err, kv.ErrOutcomeUnknown):
	case err != nil || o.TTL != 0:
		return err
	default:
		at = written
	}
	err := h.api.Request(ctx, "STREAM.PURGE."+h.stream.Name,
		map[string]any{"filter": h.stream.Prefix + key, "seq": at.Seq() + 1}, nil)
	if err != nil {
		return jsclient.AsBucketError(h.name, err)
	}
	return nil
}

func (h *heartbeats) Grow(ctx context.Context) error {
	return h.set.Maintain(ctx, sidebucket.Heartbeats)
}

// Keep is for sessions.Keep.
func (h *heartbeats) Keep(g *task.Group) {
	h.set.Keep(g, sidebucket.Heartbeats)
}

// useHedging prepares the buckets for urgent requests. They have one connection.
func useHedging(buckets ...*Bucket) {
	line := hedge.Of(buckets[0].api.Conn)
	for _, b := range buckets {
		b.api.Line.Store(line)
	}
}

// writeBeat is write. Behind a download, a write is stored and only its answer is late, so its copy conflicts with it.
// If the key has the value then, writeBeat stores it once more, for an acknowledgement that is known to be of this
// call.
func (h *heartbeats) writeBeat(ctx context.Context, name string, op kv.BatchOp) (kv.Version, error) {
	v, unknown := h.write(ctx, name, op)
	if !errors.Is(unknown, jsclient.ErrSentTwice) {
		return v, unknown
	}
	now, found, err := h.entry(ctx, op.Key)
	if err != nil || !found || !bytes.Equal(now.Value, op.Value) {
		return kv.Version{}, unknown
	}
	op.Kind, op.At = kv.BatchUpdate, now.Version
	if v, err = h.write(ctx, name, op); err != nil {
		return kv.Version{}, unknown
	}
	return v, nil
}
