package eviction

import (
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/node/exports"
	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// This file has the streams of a plot: the bucket, its mirror and its artifacts.

// origin returns the bucket that takes the writes. The nodes always follow rolloutBucket.
func (p plot) origin() string {
	if p.mirrored {
		return originBucket
	}
	return rolloutBucket
}

// createBuckets creates them as the fold command does, and connects the administrator.
func (r *rollout) createBuckets() {
	r.js = r.connectAdmin()
	testkit.Value(natskv.Open(r.ctx, r.js, r.origin(), r.config))
	r.join()
	r.configure(r.origin(), func(c *jetstream.StreamConfig) {
		c.RePublish = &jetstream.RePublish{Source: c.Subjects[0], Destination: storedSubject + ">"}
	})

	features := []string{"fleet"}
	if r.artifacts {
		features = append(features, "artifacts")
	}
	var source *jetstream.StreamSource
	if r.mirrored {
		source = setup.MirrorOf(originBucket, hubDomain)
	}
	wanted := setup.Wanted{Kinds: testkit.Value(setup.KindsOf(features))}
	testkit.Value(setup.Of(r.js, rolloutBucket).Create(r.ctx, wanted, source))

	if r.mirrored { // on one server, the mirror would answer the reads of its origin
		r.configure(rolloutBucket, func(c *jetstream.StreamConfig) { c.MirrorDirect = false })
	}
}

// join makes the administrator's connection feed the ledger, and carry the site's requests to the hub.
func (r *rollout) join() {
	testkit.Value(r.js.Conn().ChanSubscribe(storedSubject+">", r.stored))
	r.stream = testkit.Value(r.js.Stream(r.ctx, "KV_"+r.origin()))
	if r.mirrored {
		(&uplink{js: r.js, origin: "KV_" + originBucket}).restore()
	}
}

func (r *rollout) configure(bucket string, change func(*jetstream.StreamConfig)) {
	config := testkit.Value(r.js.Stream(r.ctx, "KV_"+bucket)).CachedInfo().Config
	change(&config)
	testkit.Value(r.js.UpdateStream(r.ctx, config))
}

// awaitMirror waits until the mirror of a restarted server hears from its origin. Nothing is written meanwhile.
func (r *rollout) awaitMirror() {
	hears := func() bool {
		return testkit.Value(r.js.Stream(r.ctx, "KV_"+rolloutBucket)).CachedInfo().Mirror.Active >= 0
	}
	if r.mirrored && !r.until(5*time.Minute, hears) {
		r.fail("the mirror has not reached its origin 5 minutes after a restart")
	}
}

func (r *rollout) usesArtifacts(p *pod) bool { return r.artifacts && !p.inMemory }

// newestArtifact returns the revision of the newest artifact that a node could restore, or 0 if there is none.
// isKnown is false while the server is down.
func (r *rollout) newestArtifact(p *pod) (revision uint64, isKnown bool) {
	if !r.usesArtifacts(p) || !r.js.Conn().IsConnected() {
		return 0, !r.usesArtifacts(p)
	}

	var scope kv.Scope
	if p.isScoped() {
		scope = testkit.Value(kv.Prefixes(p.areas...))
	}
	config := base.Config{JS: r.js, Bucket: rolloutBucket, Dir: r.t.TempDir()}
	source := testkit.Value(exports.NewArtifacts(config, nil, scope)).Source
	for _, m := range testkit.Value(source.Candidates(r.ctx)) {
		revision = max(revision, m.Cursor.Revision())
	}
	return revision, true
}
