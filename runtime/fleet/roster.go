package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// The roster is a bucket with one key for each node: its name, or NAME=INSTANCE while another process has that. A node
// writes only its own key and watches none, so a heartbeat reaches no other node.

// entry is a value of the roster.
type entry struct {
	Name     string            `json:"name"`
	Instance string            `json:"instance"`
	Labels   map[string]string `json:"labels,omitempty"`
	Version  string            `json:"version"`
	// ForgetAfter is the Member's. Every is the time until the next heartbeat, without jitter. Older releases write neither.
	ForgetAfter time.Duration `json:"forget_after,omitempty"`
	Every       time.Duration `json:"every,omitempty"`
	// Strict is the Member's. The entry must then stay for as long as settle.Protected says.
	Strict bool `json:"strict,omitempty"`
	// Import is the node's API prefix, if it is in another account than the bucket.
	Import string `json:"import,omitempty"`
	place

	key      string
	revision uint64
	written  time.Time
	marker   bool // the message is a delete marker
}

// parseEntry returns an entry without an Instance if e is not one that a node wrote.
func parseEntry(e kv.Entry) entry {
	var x entry
	if json.Unmarshal(e.Value, &x) != nil || !isToken(x.Instance) || e.Key != x.Name && e.Key != x.secondKey() {
		x = entry{Name: e.Key}
	}
	x.key, x.revision, x.written = e.Key, e.Version.Seq(), e.Time()
	x.marker = e.Op.Removes()
	return x
}

func (e entry) secondKey() string { return e.Name + "=" + e.Instance }

type roster struct {
	*natskv.Bucket
	js       jetstream.JetStream
	api      jsapi.Client
	set      *sidebucket.Set
	listed   atomic.Pointer[listing]
	maxBytes atomic.Int64 // as of the first listing
	// prefetched is nil before a call of prefetch, and is closed once that has ended.
	prefetched atomic.Pointer[chan struct{}]
	// mayNotWrite is true once a marker was denied. The server logs each denial.
	mayNotWrite atomic.Bool
}

var rosterConfig = natskv.BucketConfig{AtomicPublish: natskv.Off}

// roster returns the roster without contacting the server.
func (o *origin) roster() (*roster, error) {
	b, err := natskv.LazyBind(o.js, sidebucket.Roster.Bucket(o.bucket), rosterConfig)
	if err != nil {
		return nil, err
	}

	set := sidebucket.Of(o.js, o.bucket, natsperm.Request).WithTries(o.tries, nil)
	return &roster{Bucket: b, js: o.js, api: o.api(), set: set}, nil
}

var errReplaced = errors.New("it was re-created or restored meanwhile")

// isFull reports whether the roster has refused a write for its size limit.
func isFull(err error) bool {
	refusal, ok := errors.AsType[*natskv.APIError](err)
	return ok && strings.Contains(refusal.Description, "maximum bytes")
}

// mayBeFull reports whether the roster may have refused the entry of a running node.
func (r *roster) mayBeFull(info kv.LogInfo) bool {
	limit := r.maxBytes.Load()
	return limit > 0 && info.Bytes+sidebucket.MaxEntryBytes > uint64(limit)
}

// lacks reports whether the roster has said that a key has no message. It reads no value, since the bucket may be a
// user's, with values that are too large for a leaf's link.
func (r *roster) lacks(ctx context.Context, key string) bool {
	var info jetstream.StreamInfo
	listKey := map[string]string{"subjects_filter": "$KV." + r.Name() + "." + key}
	return r.api.Request(ctx, "STREAM.INFO.KV_"+r.Name(), listKey, &info) == nil && len(info.State.Subjects) == 0
}

// explain adds the context and the hint to an error of the roster. err may be nil.
func (r *roster) explain(err error) error {
	if errors.Is(err, kv.ErrBucketNotFound) {
		return advised{fmt.Errorf("%w: %w", ErrNoNodes, err), "start nodes with the option fold.Join; if they may not create the roster, then " + r.set.CreateHint(sidebucket.Roster)}
	} else if err != nil {
		return fmt.Errorf("roster: %w", err)
	}
	return nil
}

// remove removes an entry of the roster that was created at a time, unless its key has been written since. It purges, since
// delete markers would pile up where every deployment brings new names.
func (r *roster) remove(ctx context.Context, e entry, created time.Time) (removed bool, err error) {
	found, err := r.set.Find(ctx, sidebucket.Roster)
	switch {
	case err != nil:
		return false, err
	case !found.Info.Created.Equal(created):
		return false, r.explain(errReplaced)
	case !found.Proven && e.marker:
		return false, nil
	case !found.Proven && e.Instance == "":
		return false, fmt.Errorf("bucket %q: %w: no node has written its key %q", r.Name(), sidebucket.ErrForeign, e.key)
	}
	return r.purgeForGood(ctx, e, found.Info)
}

// removeOwn is remove for a node that leaves, and has just read its entry and the roster's info. It saves a request by
// writing the first marker over the entry, which a full roster may refuse.
func (r *roster) removeOwn(ctx context.Context, e entry, info *jetstream.StreamInfo) error {
	if info.Config.Storage == jetstream.FileStorage {
		if marked, denied := r.bury(ctx, e.key, e.revision); marked {
			return denied
		}
	}
	_, err := r.purgeForGood(ctx, e, info)
	return err
}

// purgeForGood removes an entry unless its key has been written since, so that it does not come back after a crash.
func (r *roster) purgeForGood(ctx context.Context, e entry, info *jetstream.StreamInfo) (removed bool, err error) {
	if removed, err = r.purge(ctx, e.key, e.revision); removed && info.Config.Storage == jetstream.FileStorage {
		_, _ = r.bury(ctx, e.key, 0) // a purge has just been allowed
	}
	return removed, err
}

// purge removes the key's messages up to a revision.
func (r *roster) purge(ctx context.Context, key string, last uint64) (removed bool, err error) {
	var reply struct{ Purged uint64 }
	purge := jetstream.StreamPurgeRequest{Subject: "$KV." + r.Name() + "." + key, Sequence: last + 1}
	err = r.api.Request(ctx, "STREAM.PURGE.KV_"+r.Name(), purge, &reply)
	return reply.Purged > 0, err
}

// bury keeps a purged entry from coming back. A server's crash can bring back the newest message of a key that was overwritten
// and not purged. So bury overwrites one delete marker with another, and purges that. What comes back is then a marker.
//
// The first marker replaces the key's message at a revision, or no message at 0. bury reports whether that was written.
// It ignores later failures, since the entry is gone and the name may be in use again. A sweep removes what is left.
// The exception is a denied purge, which it returns, since no sweep of this user could remove the marker either.
func (r *roster) bury(ctx context.Context, key string, at uint64) (marked bool, denied error) {
	if r.mayNotWrite.Load() {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, beatTimeout)
	defer cancel()
	marker, err := r.mark(ctx, key, at)
	marked = err == nil
	if marked {
		marker, err = r.mark(ctx, key, marker)
	}
	if err == nil {
		if _, err := r.purge(ctx, key, marker); errors.Is(err, nats.ErrPermissionViolation) {
			return true, err
		}
	} else if errors.Is(err, nats.ErrPermissionViolation) {
		r.mayNotWrite.Store(true)
	}
	return marked, nil
}

// mark writes a delete marker over the key's message at a revision, and returns the new one. Unlike Delete, it takes 0 to mean
// that the key must have no message.
func (r *roster) mark(ctx context.Context, key string, at uint64) (uint64, error) {
	msg := nats.NewMsg("$KV." + r.Name() + "." + key)
	if prefix := jsapi.Prefix(r.js); prefix != jetstream.DefaultAPIPrefix {
		msg.Subject = prefix + msg.Subject
	}
	msg.Header.Set("KV-Operation", "DEL")
	msg.Header.Set(jetstream.ExpectedLastSubjSeqHeader, strconv.FormatUint(at, 10))

	var ack struct{ Seq uint64 }
	err := r.api.Exchange(ctx, msg, &ack)
	return ack.Seq, err
}

// advised adds a hint to an error.
type advised struct {
	error
	hint string
}

func (e advised) Unwrap() error { return e.error }
func (e advised) Hint() string  { return e.hint }
