package natskv

import (
	"context"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/runtime/kv"
)

// A bucket's keys are usually stored under $KV.<bucket>. Mirrors, sources and subject transforms can change that.

// maxMirrors bounds a chain of mirrors, which can form a cycle across domains.
const maxMirrors = 8

// locate sets the subjects that the bucket's keys are stored under and written to.
func (b *Bucket) locate(ctx context.Context, c *jetstream.StreamConfig) (err error) {
	target := b
	if m := c.Mirror; m == nil {
		b.stream.Prefix, err = b.stream.StreamKeys(c)
	} else if target, err = b.originOf(m); err == nil {
		b.origin.Store(target)
		b.mirrored = m.Name
		b.stream.Prefix, err = b.mirrorKeys(ctx, m, target)
	}
	if err != nil {
		return err
	}
	b.putPrefix = target.stream.OwnPrefix()
	if !target.api.IsDefault() {
		b.putPrefix = target.api.Prefix + b.putPrefix
	}
	return nil
}

// originOf returns the bucket that m mirrors, not yet opened.
func (b *Bucket) originOf(m *jetstream.StreamSource) (_ *Bucket, err error) {
	if b.depth == maxMirrors {
		return nil, fmt.Errorf("more than %d mirrors in a chain", maxMirrors)
	}
	js, cfg := b.js, b.cfg
	cfg.TurnOnAtomicPublish = false
	if m.External != nil && m.External.APIPrefix != "" {
		if js, err = jetstream.NewWithAPIPrefix(b.api.Conn, m.External.APIPrefix); err != nil {
			return nil, err
		}
	}
	origin := bucketOf(js, m.Name, cfg)
	origin.depth, origin.mutators = b.depth+1, b.mutators
	origin.via = b
	return origin, nil
}

// mirrorKeys returns the prefix of a mirror's keys. The origin may be a mirror too, so its name is the last resort.
func (b *Bucket) mirrorKeys(ctx context.Context, m *jetstream.StreamSource, origin *Bucket) (string, error) {
	if stored := kvstream.StoredSubjects(m); len(stored) > 0 {
		return b.stream.CommonPrefix("Mirror", stored)
	}
	switch msg, found, err := b.stream.Read(ctx, jsclient.MsgGetRequest{LastFor: jsclient.SubjectPrefix + ">"}); {
	case found:
		return b.stream.CommonPrefix("Mirror", []string{msg.Subject})
	case err != nil && !errors.Is(err, nats.ErrPermissionViolation):
		return "", err
	}
	ask, cancel := context.WithTimeout(ctx, jsclient.ResendEvery) // a mirror must open while its origin is away
	defer cancel()
	if err := origin.ready(ask); err == nil || errors.Is(err, kv.ErrUnsupported) {
		return origin.stream.Prefix, err
	}
	return origin.stream.OwnPrefix(), ctx.Err()
}
