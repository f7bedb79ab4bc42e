package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/side"
	"github.com/typedfold/fold/internal/natsperm"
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

	key      string
	revision uint64
	written  time.Time
}

// parseEntry returns an entry without an Instance if e is not one that a node wrote.
func parseEntry(e kv.Entry) entry {
	var x entry
	if json.Unmarshal(e.Value, &x) != nil || !isToken(x.Instance) || e.Key != x.Name && e.Key != x.secondKey() {
		x = entry{Name: e.Key}
	}
	x.key, x.revision, x.written = e.Key, e.Version.Seq(), e.Time()
	return x
}

func (e entry) secondKey() string { return e.Name + "=" + e.Instance }

type roster struct {
	*natskv.Bucket
	js       jetstream.JetStream
	set      *side.Set
	listed   atomic.Pointer[listing]
	maxBytes atomic.Int64 // as of the first listing
}

// roster returns the roster without contacting the server.
func (o *origin) roster() (*roster, error) {
	b, err := natskv.LazyBind(o.js, side.Roster.Bucket(o.bucket), natskv.BucketConfig{AtomicPublish: natskv.Off})
	if err != nil {
		return nil, err
	}
	return &roster{Bucket: b, js: o.js, set: side.Of(o.js, o.bucket, natsperm.Request)}, nil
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
	return limit > 0 && info.Bytes+side.MaxEntryBytes > uint64(limit)
}

// explain adds the context and the hint to an error of the roster. err may be nil.
func (r *roster) explain(err error) error {
	if errors.Is(err, kv.ErrBucketNotFound) {
		return advised{fmt.Errorf("%w: %w", ErrNoNodes, err), "start nodes with the option fold.Join; if they may not create the roster, then " + r.set.CreateHint(side.Roster)}
	} else if err != nil {
		return fmt.Errorf("roster: %w", err)
	}
	return nil
}

// remove removes an entry of the roster that was created at a time, unless its key has been written since. It purges, since
// delete markers would pile up where every deployment brings new names.
func (r *roster) remove(ctx context.Context, e entry, created time.Time) (removed bool, err error) {
	found, err := r.set.Find(ctx, side.Roster)
	switch {
	case err != nil:
		return false, err
	case !found.Info.Created.Equal(created):
		return false, r.explain(errReplaced)
	case !found.Proven && e.Instance == "":
		return false, fmt.Errorf("bucket %q: %w: no node has written its key %q", r.Name(), side.ErrForeign, e.key)
	}
	var reply struct{ Purged uint64 }
	purge := jetstream.StreamPurgeRequest{Subject: "$KV." + r.Name() + "." + e.key, Sequence: e.revision + 1}
	err = callAPI(ctx, r.js, "STREAM.PURGE.KV_"+r.Name(), purge, &reply)
	return reply.Purged > 0, err
}

// advised adds a hint to an error.
type advised struct {
	error
	hint string
}

func (e advised) Unwrap() error { return e.error }
func (e advised) Hint() string  { return e.hint }
