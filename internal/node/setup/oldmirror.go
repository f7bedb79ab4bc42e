package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// Before nats-server 2.11.5, a mirror checks the condition of each write again, against its own messages. If that
// fails, it stalls, or skips the write and stores all later ones under too low a revision.
//
// A condition on the write's own key fails if the origin has removed the expected message before it was copied. Version
// 2.10 also takes a condition on another key for one on the write's own. Fenced writes have such a condition, and so
// have the markers that confirm a read of a replicated bucket on 2.11 or later.

const upgradeMirror = "upgrade the mirror's servers to nats-server 2.11.5 or later"

// unreportedVersion stands for a server that does not report its version, as all do from 2.11 on.
const unreportedVersion = "2.10.0"

// checksCopies reports whether a mirror on this version checks the conditions of the writes that it copies.
func checksCopies(version string) bool { return before(version, 11, 5) }

// versionOf returns the version of a stream's leader.
func versionOf(info *jetstream.StreamInfo) string {
	return cmp.Or(jsapi.LeaderVersion(info), unreportedVersion)
}

// passesConditions reports whether an origin stores new writes with their conditions. A newer mirror removes them.
func passesConditions(origin *jetstream.StreamInfo) bool {
	return origin.Config.Mirror == nil || checksCopies(versionOf(origin))
}

// misreadWrites returns the writes to b whose conditions a mirror on this version checks against the wrong key, or "".
func (b *Bucket) misreadWrites(ctx context.Context, info *jetstream.StreamInfo, version string) (string, error) {
	switch {
	case !before(version, 11, 0) || !passesConditions(info):
		return "", nil
	case info.Config.Replicas > 1 && !before(versionOf(info), 11, 0):
		return "the markers that writers store in a replicated origin", nil
	}
	bound, err := natskv.Bind(ctx, b.js, b.name, natskv.BucketConfig{})
	if err != nil {
		return "", err
	}
	log, err := bound.Info(ctx)
	if err != nil || !log.Fenced {
		return "", err
	}
	return "the fenced writes of its origin", nil
}

// admitMirror returns an error if b's server would skip writes of origin, whose information is theirs.
func (b *Bucket) admitMirror(ctx context.Context, origin *Bucket, theirs *jetstream.StreamInfo) error {
	version := b.serverVersion(nil)
	if b.domain() != "" { // the connected server may be another
		var account jetstream.AccountInfo
		if err := b.request(ctx, "INFO", nil, &account); err != nil || account.API.Level > 0 {
			return nil // the check after the creation has the version
		}
		version = unreportedVersion
	}
	if !checksCopies(version) {
		return nil
	}
	skipped, err := origin.misreadWrites(ctx, theirs, version)
	if err == nil && skipped == "" {
		skipped, err = origin.skippedWrite(ctx, theirs)
	}
	switch {
	case err != nil:
		return origin.advised(fmt.Errorf("read %v: %w", origin, err))
	case skipped != "":
		return refuse(upgradeMirror, "before nats-server 2.11.5, the mirror would skip %s", skipped)
	}
	return nil
}

// skippedWrite describes the first stored write of b whose condition would fail in a new mirror, or returns "".
func (b *Bucket) skippedWrite(ctx context.Context, info *jetstream.StreamInfo) (string, error) {
	const fetchSize = 1000
	var c jetstream.Consumer
	err := b.api().Retry(ctx, func(ctx context.Context) (err error) { // a consumer whose answer was lost expires
		c, err = b.js.CreateConsumer(ctx, b.stream, jetstream.ConsumerConfig{
			AckPolicy: jetstream.AckNonePolicy, HeadersOnly: true,
			Replicas: 1, MemoryStorage: true, InactiveThreshold: 30 * time.Second,
		})
		return err
	})
	if err != nil {
		return "", err
	}
	state := c.CachedInfo()
	defer func(name string) {
		ctx, cancel := context.WithTimeout(ctx, jsapi.RequestTimeout)
		defer cancel()

		_ = b.js.DeleteConsumer(ctx, b.stream, name) // or it expires
	}(state.Name)

	copied := map[string]uint64{}
	for state.NumPending > 0 && state.Delivered.Stream < info.State.LastSeq {
		batch, err := c.Fetch(int(min(state.NumPending, fetchSize)), jetstream.FetchMaxWait(jsapi.RequestTimeout))
		if err != nil {
			return "", err
		}
		for m := range batch.Messages() {
			meta, err := m.Metadata()
			if err != nil {
				return "", err
			}
			expected := m.Headers().Get(jetstream.ExpectedLastSubjSeqHeader)
			subject := cmp.Or(m.Headers().Get(jetstream.ExpectedLastSubjSeqSubjHeader), m.Subject())
			if expected != "" && expected != strconv.FormatUint(copied[subject], 10) {
				const format = "revision %d of its origin, a conditional write to %q"
				return fmt.Sprintf(format, meta.Sequence.Stream, m.Subject()), nil
			}
			copied[m.Subject()] = meta.Sequence.Stream
		}
		if err := batch.Error(); err != nil {
			return "", err
		}

		err = b.api().Retry(ctx, func(ctx context.Context) (err error) {
			state, err = c.Info(ctx)
			return err
		})
		if err != nil {
			return "", err
		}
	}
	return "", nil
}

// oldMirrorFindings reports a mirror whose server skips writes, or may.
func (b *Bucket) oldMirrorFindings(ctx context.Context, origin *Bucket, ours, theirs *jetstream.StreamInfo) []Finding {
	version := versionOf(ours)
	if !checksCopies(version) || !passesConditions(theirs) {
		return nil
	}
	shifted, err := b.isShifted(ctx, origin, ours)
	var skipped string
	if err == nil {
		skipped, err = origin.misreadWrites(ctx, theirs, version)
	}
	hint := upgradeMirror + "; then, " + b.copyAgain(&ours.Config)
	const lead = "is on a nats-server before 2.11.5, which "
	f := b.finding(Note, "mirror", upgradeMirror,
		lead+"skips a conditional write if it has missed the key's previous one")
	switch {
	case err != nil:
		return []Finding{origin.unchecked(b.stream, "origin", fmt.Errorf("look for skipped writes: %w", err))}
	case shifted:
		const text = lead + "has skipped a write and shifted the later revisions"
		return []Finding{b.finding(Problem, "revisions", hint, text)}
	case skipped != "":
		f = b.finding(Problem, "mirror", hint, lead+"skips %s", skipped)
	}
	f.Subject = "server" // so Create does not fail for a mirror that exists
	return []Finding{f}
}

// isShifted reports whether the origin has the last message of the mirror b under another revision.
func (b *Bucket) isShifted(ctx context.Context, origin *Bucket, info *jetstream.StreamInfo) (bool, error) {
	both, err := b.bindCopies(ctx, origin)
	if err != nil {
		return false, err
	}
	ours, err := both.mirror.EntryAt(ctx, info.State.LastSeq)
	var theirs kv.Entry
	if err == nil {
		theirs, err = both.origin.Entry(ctx, ours.Key)
	}
	if errors.Is(err, kv.ErrKeyNotFound) || errors.Is(err, kv.ErrInvalidKey) {
		return false, nil
	}
	return err == nil && ours.UnixNano == theirs.UnixNano && ours.Version != theirs.Version, err
}
