package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/natsperm"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// The roster is a bucket with one key for each node: its name, or NAME=INSTANCE while another process has that. A node
// writes only its own key and watches none, so a heartbeat reaches no other node.

const (
	maxRosterBytes = 64 << 20
	maxEntryBytes  = 8 << 10
	maxMirrors     = 8
)

// entry is a value of the roster.
type entry struct {
	Name     string            `json:"name"`
	Instance string            `json:"instance"`
	Labels   map[string]string `json:"labels,omitempty"`
	Version  string            `json:"version"`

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

// origin is a bucket that is not a mirror. Its fleet includes the nodes that follow its mirrors.
type origin struct {
	channel
	js     jetstream.JetStream
	data   *natskv.Bucket
	stream *jetstream.StreamInfo
}

func findOrigin(ctx context.Context, js jetstream.JetStream, bucket string) (*origin, error) {
	for range maxMirrors {
		data, err := natskv.Bind(ctx, js, bucket, natskv.BucketConfig{})
		if err != nil {
			return nil, err
		}
		s, err := js.Stream(ctx, "KV_"+bucket)
		if err != nil {
			return nil, fmt.Errorf("bucket %q: %w", bucket, err)
		}
		m := s.CachedInfo().Config.Mirror
		if m == nil {
			return &origin{channel{js.Conn(), bucket}, js, data, s.CachedInfo()}, nil
		}
		if bucket = strings.TrimPrefix(m.Name, "KV_"); m.External != nil && m.External.APIPrefix != "" {
			if js, err = jetstream.NewWithAPIPrefix(js.Conn(), m.External.APIPrefix); err != nil {
				return nil, err
			}
		}
	}
	return nil, fmt.Errorf("more than %d mirrors in a chain", maxMirrors)
}

type roster struct {
	*natskv.Bucket
	js jetstream.JetStream
}

// roster returns the roster without contacting the server. If create is true, its first use creates it beside the data.
func (o *origin) roster(create bool) (roster, error) {
	b, err := natskv.Lazy(o.js, natsperm.Roster(o.bucket), natskv.BucketConfig{
		Description: "The nodes that follow bucket " + o.bucket, MaxBytes: maxRosterBytes, MaxValueSize: maxEntryBytes,
		Replicas: o.stream.Config.Replicas, Placement: o.stream.Config.Placement, AtomicPublish: natskv.Off,
	})
	if err == nil && !create {
		b.MustExist()
	}
	return roster{b, o.js}, err
}

// read returns the entries. It lists them a second time if the first listing has fewer than the roster has keys.
func (r roster) read(ctx context.Context) (_ []entry, info kv.LogInfo, err error) {
	found := map[string]entry{}
	for range 2 {
		for e, err := range r.Scan(ctx, kv.AllKeys()) {
			if err != nil {
				return nil, info, rosterError(err)
			}
			found[e.Key] = parseEntry(e)
		}
		if info, err = r.Info(ctx); err != nil || uint64(len(found)) >= info.Subjects {
			break
		}
	}
	return slices.Collect(maps.Values(found)), info, rosterError(err)
}

func rosterError(err error) error {
	if errors.Is(err, kv.ErrBucketNotFound) {
		return advised{fmt.Errorf("%w: %w", ErrNoNodes, err), "start nodes with the option fold.Join; if they may not create the roster, run fold fleet create"}
	} else if err != nil {
		return fmt.Errorf("roster: %w", err)
	}
	return nil
}

// remove removes an entry unless its key has been written since. It purges, since delete markers would pile up where every
// deployment brings new names.
func (r roster) remove(ctx context.Context, e entry) error {
	ctx, stop := natsperm.Watch(ctx, r.js.Conn(), jetstream.DefaultAPIPrefix+"STREAM.PURGE.KV_"+r.Name())
	defer stop()
	s, err := r.js.Stream(ctx, "KV_"+r.Name())
	if err == nil {
		err = s.Purge(ctx, jetstream.WithPurgeSubject("$KV."+r.Name()+"."+e.key), jetstream.WithPurgeSequence(e.revision+1))
	}
	return natsperm.Cause(ctx, err)
}

// advised adds a hint to an error.
type advised struct {
	error
	hint string
}

func (e advised) Unwrap() error { return e.error }
func (e advised) Hint() string  { return e.hint }
