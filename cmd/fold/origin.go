package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/fold/recovery/restore"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// At a site, writes go to the mirror's origin. The mirror keeps the rows that the origin has lost, so a command that
// writes rows back compares them with the origin.

// The values of the JSON field compared_with, which only a run at a site has.
const (
	withOrigin = "origin"
	withMirror = "mirror"
)

// originTime bounds the search for an origin, so that a silent hub leaves time to go on with the mirror.
const originTime = 20 * time.Second

// originError means that a mirror's origin can't be read.
type originError struct {
	mirror string
	err    error
}

func (e *originError) Error() string {
	return fmt.Sprintf("bucket %q is a mirror, and its origin can't be read: %v", e.mirror, e.err)
}

func (e *originError) Unwrap() error { return e.err }

// warning returns the text for a command that goes on.
func (e *originError) warning() string {
	return e.Error() + "; the store is compared with the mirror instead, which may have rows that the origin has lost"
}

// refusal returns the error of a command that does not.
func (e *originError) refusal() error {
	hint := "check that this site reaches the hub, and that the NATS user has the role writer on the hub's bucket " +
		"(see --domain in `fold permissions --help`); or run the command against the hub's server"
	if errors.Is(e.err, kv.ErrBucketNotFound) {
		hint = "create the bucket at the hub with its earlier settings, and run the command again"
	}
	return &cli.Error{Code: cli.ExitFailed, Err: fmt.Errorf("%w; nothing was changed", e), Advice: hint}
}

// useOrigin replaces a mirror with its origin, and returns the site. It returns nil if the bucket is no mirror. After
// an *originError, the pair still has the mirror.
func (x *pair) useOrigin(ctx context.Context) (*restore.Site, error) {
	log, err := x.bucket.Info(ctx)
	if err != nil || !log.Mirror {
		return nil, err
	}

	x.prog.step("finding the mirror's origin")
	search, cancel := context.WithTimeout(ctx, originTime)
	defer cancel()

	var filters []*jetstream.StreamSource
	origin, err := x.readableOrigin(search)
	if err == nil {
		filters, err = x.mirrorChain(search)
	}
	if ctx.Err() != nil {
		return nil, fmt.Errorf("find the origin of bucket %q: %w", x.bucket.Name(), ctx.Err())
	}
	if err != nil {
		return nil, &originError{mirror: x.bucket.Name(), err: err}
	}

	site := &restore.Site{Mirror: x.bucket, Created: log.Created.UnixNano()}
	site.Copies = func(key string) bool {
		leavesOut := func(m *jetstream.StreamSource) bool { return !kvstream.CopiesKey(m, key) }
		return !slices.ContainsFunc(filters, leavesOut)
	}
	x.bucket = origin
	return site, nil
}

// readableOrigin returns the mirror's origin if the user can list it.
func (x *pair) readableOrigin(ctx context.Context) (*natskv.Bucket, error) {
	origin, err := x.bucket.Origin(ctx)
	if err != nil {
		return nil, err
	}

	log, err := origin.Info(ctx)
	if err != nil {
		return nil, err
	}
	if log.Mirror {
		return nil, errors.New("its API is denied or not exported, or the mirror renames its keys")
	}

	for _, err := range origin.LastVersions(ctx, x.scope) {
		return origin, err
	}
	return origin, nil
}

// mirrorChain returns the settings of each mirror between the bucket and its origin.
func (x *pair) mirrorChain(ctx context.Context) (chain []*jetstream.StreamSource, _ error) {
	js, err := x.conn.JetStream()
	stream := jsclient.StreamPrefix + x.bucket.Name()

	for err == nil { // ctx ends a chain that was changed into a circle
		var info jetstream.StreamInfo
		api := jsapi.Client{JS: js, Send: natsperm.Request, Tries: jsapi.CommandTries}
		if err := api.Request(ctx, "STREAM.INFO."+stream, nil, &info); err != nil || info.Config.Mirror == nil {
			return chain, err
		}

		m := info.Config.Mirror
		chain = append(chain, m)
		stream = m.Name
		if m.External != nil && m.External.APIPrefix != "" {
			js, err = jetstream.NewWithAPIPrefix(js.Conn(), m.External.APIPrefix)
		}
	}
	return nil, err
}

// compareAtSite calls useOrigin, and returns the value of compared_with too. If the origin can't be read, it refuses
// when needsOrigin is true, and otherwise warns.
func (p *program) compareAtSite(ctx context.Context, x *pair, needsOrigin bool) (*restore.Site, string, error) {
	site, err := x.useOrigin(ctx)
	unread, isUnread := errors.AsType[*originError](err)

	switch {
	case isUnread && needsOrigin:
		return nil, "", unread.refusal()
	case isUnread:
		p.printWarning(unread.warning())
		return nil, withMirror, nil
	case site != nil:
		return site, withOrigin, nil
	}
	return nil, "", err
}

// comparedWithText returns the line of the output for a value of compared_with.
func comparedWithText(with string) string {
	return map[string]string{
		withOrigin: "with the origin of this site's mirror, which gets the writes",
		withMirror: "with this site's mirror, since its origin can't be read",
	}[with]
}
