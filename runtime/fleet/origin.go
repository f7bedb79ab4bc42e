package fleet

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

const maxMirrors = 8

// origin is a bucket that is not a mirror. Its fleet includes the nodes that follow its mirrors.
type origin struct {
	channel
	js   jetstream.JetStream
	data *natskv.Bucket
	// domain is the JetStream domain as the bucket's server names it, whichever way the client reaches that.
	domain    string
	consumers int
	// opened is the bucket's state when lookUp found it.
	opened kv.LogInfo
	// absent is true if only the roster was found.
	absent bool
	// tries is how often an unanswered read is sent.
	tries int
}

// api returns the client for the requests that do not go through natskv.
func (o *origin) api() jsapi.Client {
	return jsapi.Client{JS: o.js, Send: natsperm.Request, Tries: o.tries}
}

// findOrigin follows a chain of mirrors. A bucket that does not exist is an origin if it has a roster.
func findOrigin(ctx context.Context, js jetstream.JetStream, bucket string) (*origin, error) {
	return findOriginWith(ctx, js, bucket, (*origin).lookUp, jsapi.CommandTries)
}

// lookUp is the type of origin.lookUp and origin.lookUpQuickly.
type lookUp func(*origin, context.Context) (*jetstream.StreamSource, error)

func findOriginWith(
	ctx context.Context, js jetstream.JetStream, bucket string, look lookUp, tries int,
) (*origin, error) {
	for range maxMirrors {
		o := &origin{channel: channel{js.Conn(), bucket}, js: js, tries: tries}
		m, err := look(o, ctx)
		if err != nil {
			return nil, err
		}
		if m == nil {
			return o, nil
		}
		bucket = strings.TrimPrefix(m.Name, "KV_")
		if m.External != nil && m.External.APIPrefix != "" {
			if js, err = jetstream.NewWithAPIPrefix(js.Conn(), m.External.APIPrefix); err != nil {
				return nil, err
			}
		}
	}
	return nil, fmt.Errorf("more than %d mirrors in a chain", maxMirrors)
}

// domainInfo is a stream's info with the JetStream domain of its server.
type domainInfo struct {
	jetstream.StreamInfo
	Domain string `json:"domain"`
}

// lookUpQuickly is lookUp in one request, for a node, which tries again by itself. It leaves o.data unopened.
func (o *origin) lookUpQuickly(ctx context.Context) (*jetstream.StreamSource, error) {
	var info domainInfo
	err := o.api().Request(ctx, "STREAM.INFO.KV_"+o.bucket, nil, &info)
	if err != nil && ctx.Err() == nil && !errors.Is(err, nats.ErrPermissionViolation) {
		return o.lookUp(ctx) // it can find the roster alone, or explain the error
	}
	if err != nil {
		return nil, fmt.Errorf("bucket %q: %w", o.bucket, err)
	}
	o.domain, o.consumers = info.Domain, info.State.Consumers
	o.data, err = natskv.LazyBind(o.js, o.bucket, natskv.BucketConfig{})
	return info.Config.Mirror, err
}

// lookUp fills in o, and returns what the bucket mirrors, or nil.
func (o *origin) lookUp(ctx context.Context) (_ *jetstream.StreamSource, err error) {
	if o.data, err = natskv.LazyBind(o.js, o.bucket, natskv.BucketConfig{}); err != nil {
		return nil, err
	}
	var bind errgroup.Group
	bind.Go(func() (err error) {
		o.opened, err = o.data.Info(ctx)
		return err
	})
	var info domainInfo
	err = o.api().Request(ctx, "STREAM.INFO.KV_"+o.bucket, nil, &info)
	unbound := bind.Wait()
	if unbound != nil && !errors.Is(unbound, kv.ErrBucketNotFound) {
		return nil, unbound
	}
	if unbound != nil && errors.Is(err, jetstream.ErrStreamNotFound) {
		if err = o.api().Request(ctx, "STREAM.INFO."+sidebucket.Roster.Stream(o.bucket), nil, &info); err != nil {
			return nil, unbound
		}
		o.absent, info.StreamInfo = true, jetstream.StreamInfo{}
	}
	if err != nil {
		return nil, fmt.Errorf("bucket %q: %w", o.bucket, err)
	}
	if unbound != nil && !o.absent { // it was created between the two requests
		o.opened, err = o.data.Info(ctx)
	}
	o.domain, o.consumers = info.Domain, info.State.Consumers
	return info.Config.Mirror, err
}

// home identifies the fleet of a node that answers. Questions cross leaf connections, so they also reach the nodes of other
// buckets with the same name.
type home struct {
	Domain string `json:"domain"`
	// Roster is the creation time of the roster that the node last found, at the server's time Seen. Both may be zero.
	Roster time.Time `json:"roster,omitzero"`
	Seen   time.Time `json:"seen,omitzero"`
}

// elsewhere reports whether h is proven to be another fleet than the one with this domain and roster. Domains need not have
// names, but two rosters that exist at the same time are of two fleets. h may be nil.
func (h *home) elsewhere(domain string, roster time.Time) bool {
	if h == nil || h.Roster.Equal(roster) {
		return false
	}
	return h.Domain != domain || h.Seen.After(roster)
}
