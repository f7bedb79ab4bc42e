// Package setup creates, checks and removes a bucket together with its side buckets, for the command fold bucket.
package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/natskv"
)

// Bucket is a data bucket, which need not exist.
type Bucket struct {
	js           jetstream.JetStream
	name, stream string
	// tries and gaveUp are as in jsapi.Client.
	tries  int
	gaveUp *atomic.Bool
	// hasWaited is true once Create has waited in vain for a replica of a new bucket.
	hasWaited bool
}

// Of returns a bucket, without contacting the server.
func Of(js jetstream.JetStream, name string) *Bucket {
	return &Bucket{js: js, name: name, stream: "KV_" + name, tries: jsapi.CommandTries, gaveUp: new(atomic.Bool)}
}

// OfNode is like Of, for the background tasks of a node, which give up sooner.
func OfNode(js jetstream.JetStream, name string) *Bucket {
	b := Of(js, name)
	b.tries = nodeTries
	b.gaveUp = nil
	return b
}

func (b *Bucket) sides() *sidebucket.Set {
	return sidebucket.Of(b.js, b.name, natsperm.Request).WithTries(b.tries, b.gaveUp)
}

// domain returns the JetStream domain that the bucket's requests name, or "".
func (b *Bucket) domain() string { return jsapi.Domain(jsapi.Prefix(b.js)) }

// command returns a call of fold bucket for this bucket.
func (b *Bucket) command(verb string, flags ...string) string {
	words := append([]string{"fold bucket", verb, b.name}, flags...)
	words = append(words, jsapi.Flags(jsapi.Prefix(b.js))...)
	return strings.Join(words, " ")
}

// nameAndFlags returns the bucket's name, followed by the flags with which a command reaches it.
func (b *Bucket) nameAndFlags() string { return b.name + jsapi.FlagText(jsapi.Prefix(b.js)) }

// The words by which a hint is known to change settings.
const (
	fixFlag    = "--fix"
	yesFlag    = "--yes"
	streamEdit = "nats stream edit"
)

// editCommand returns a call of the nats command, for a setting that fold bucket has no flag for.
func (b *Bucket) editCommand(flag string) string { return streamEdit + " " + b.stream + " " + flag }

// fixCommand returns a call of fold bucket check --fix.
func (b *Bucket) fixCommand(flags ...string) string {
	return b.command("check", append([]string{fixFlag}, flags...)...)
}

const (
	// nodeTries is how often a node sends an unanswered request about its mirror.
	nodeTries = 4
	pollPause = 100 * time.Millisecond

	codeConsumerLimit jetstream.ErrorCode = 10026
)

// api returns the client for the bucket's own stream. It repeats a create or an update, which is idempotent.
func (b *Bucket) api() jsapi.Client {
	return jsapi.Client{JS: b.js, Send: natsperm.Request, Tries: b.tries, GaveUp: b.gaveUp, RepeatsChanges: true}
}

// request sends an idempotent request with jsapi.Client.Request.
func (b *Bucket) request(ctx context.Context, subject string, body, out any) error {
	return b.api().Request(ctx, subject, body, out)
}

func hasCode(err error, code jetstream.ErrorCode) bool {
	if api, ok := errors.AsType[*natskv.APIError](err); ok {
		return api.ErrCode == uint16(code)
	}
	api, ok := errors.AsType[*jetstream.APIError](err)
	return ok && api.ErrorCode == code
}

// info returns nil and no error if the bucket does not exist.
func (b *Bucket) info(ctx context.Context) (*jetstream.StreamInfo, error) {
	var info jetstream.StreamInfo
	switch err := b.request(ctx, "STREAM.INFO."+b.stream, nil, &info); {
	case hasCode(err, jetstream.JSErrCodeStreamNotFound):
		return nil, nil
	case errors.Is(err, nats.ErrNoResponders):
		return nil, refuse("check that the server has JetStream, that the domain is right, and that its leaf node is connected",
			"read %v: %w", b, err)
	case err != nil:
		return nil, fmt.Errorf("read %v: %w", b, err)
	}
	return &info, nil
}

func (b *Bucket) String() string {
	if domain := b.domain(); domain != "" {
		return fmt.Sprintf("bucket %q in domain %s", b.name, domain)
	}
	return fmt.Sprintf("bucket %q", b.name)
}

// update changes some settings, by their names in JSON. If that gives the bucket other replicas, it returns once they
// have its contents.
func (b *Bucket) update(ctx context.Context, changes map[string]any) error {
	if err := b.checkKnown(ctx, changes); err != nil {
		return err
	}
	if err := b.endFallback(ctx, changes); err != nil {
		return err
	}
	api := sidebucket.API{Request: b.request, HasCode: hasCode}
	if err := api.UpdateStream(ctx, b.stream, changes); err != nil {
		return err
	}

	_, scales := changes["num_replicas"]
	_, moves := changes["placement"]
	if !scales && !moves {
		return nil
	}
	return b.await(ctx, "the replicas to catch up", replicated)
}

// await reads the bucket's information until done accepts it or ctx ends.
func (b *Bucket) await(ctx context.Context, what string, done func(*jetstream.StreamInfo) bool) error {
	for tries := 0; ; tries++ {
		if info, _ := b.info(ctx); info != nil && done(info) { // a read can fail while the bucket moves
			return nil
		}
		if err := backoff.Sleep(ctx, backoff.Double(pollPause, tries, time.Second)); err != nil {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
	}
}

// replicated reports whether a stream is on as many servers as it should be, and those that are up have its messages.
func replicated(info *jetstream.StreamInfo) bool {
	c := info.Cluster
	if !jsapi.Clustered(info) {
		return true
	}
	behind := func(r *jetstream.PeerInfo) bool { return !r.Current && !isDown(r) }
	return c.Leader != "" && len(c.Replicas)+1 == max(info.Config.Replicas, 1) && !slices.ContainsFunc(c.Replicas, behind)
}

// hasQuorum reports whether most replicas of a stream are current. That is all that a new stream can wait for, since
// a replica on a server that was just killed has never answered, and so does not look silent.
func hasQuorum(info *jetstream.StreamInfo) bool {
	if !jsapi.Clustered(info) {
		return true
	}
	current := 1 // the leader
	for _, r := range info.Cluster.Replicas {
		if r.Current {
			current++
		}
	}
	return info.Cluster.Leader != "" && 2*current > info.Config.Replicas
}

// isDown reports whether a replica is offline or silent. A cluster takes minutes to mark a server that was killed as offline.
func isDown(r *jetstream.PeerInfo) bool {
	const silence = 10 * time.Second
	return r.Offline || !r.Current && r.Active > silence
}

// hinted is an error with advice for the operator.
type hinted struct {
	error
	hint string
}

func (e *hinted) Unwrap() error { return e.error }

func (e *hinted) Hint() string { return e.hint }

func refuse(hint, format string, args ...any) error {
	return &hinted{fmt.Errorf(format, args...), hint}
}
