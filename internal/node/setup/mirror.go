package setup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/runtime/kv"
)

// origin returns the bucket that b copies by m, with its information. It returns kv.ErrBucketNotFound if that is absent.
func (b *Bucket) origin(ctx context.Context, m *jetstream.StreamSource) (*Bucket, *jetstream.StreamInfo, error) {
	origin := b.originOf(m)
	info, err := origin.info(ctx)
	switch {
	case err != nil:
		return nil, nil, origin.advised(err)
	case info == nil:
		return nil, nil, refuse("restore it if it was lost; to make a new one, run: "+origin.command("create"),
			"the mirror's origin is %v: %w", origin, kv.ErrBucketNotFound)
	}
	return origin, info, nil
}

// originOf returns the bucket that b copies by m, without a request.
func (b *Bucket) originOf(m *jetstream.StreamSource) *Bucket {
	origin := &Bucket{js: b.js, name: strings.TrimPrefix(m.Name, "KV_"), stream: m.Name, tries: b.tries}
	origin.gaveUp = b.gaveUp
	if prefix := apiOf(m); prefix != "" {
		origin.js, _ = jetstream.NewWithAPIPrefix(b.js.Conn(), prefix) // it fails only for an empty prefix
	}
	return origin
}

func apiOf(m *jetstream.StreamSource) string {
	if m.External == nil {
		return ""
	}
	return m.External.APIPrefix
}

const longestChain = 8

var errLongChain = fmt.Errorf("more than %d mirrors in a chain", longestChain)

// root returns the bucket that takes the writes of b, whose settings are c. That is b unless it is a mirror.
func (b *Bucket) root(ctx context.Context, c *config) (*Bucket, *config, error) {
	for range longestChain + 1 {
		if c.Mirror == nil {
			return b, c, nil
		}
		origin, info, err := b.origin(ctx, c.Mirror)
		if err != nil {
			return nil, nil, err
		}
		b, c = origin, &info.Config
	}
	return nil, nil, errLongChain
}

// originSilence is how long a mirror may receive nothing. Its origin sends a heartbeat every second.
const originSilence = 10 * time.Second

func connected(mirror *jetstream.StreamInfo) bool {
	return mirror.Mirror != nil && mirror.Mirror.Active >= 0 && mirror.Mirror.Active < originSilence
}

// checkMirror compares a mirror with its origin. It returns b's root, or nil if that can't be read.
func (b *Bucket) checkMirror(ctx context.Context, r *Report, info *jetstream.StreamInfo, want Wanted) (root *Bucket) {
	c := &info.Config
	if c.Mirror == nil {
		return b
	}
	if !connected(info) {
		r.add(b.finding(Problem, "servers", "check that the origin's servers are up, and that the leaf node is connected",
			"receives nothing from its origin"))
	}
	origin, theirs, err := b.origin(ctx, c.Mirror)
	if err == nil {
		r.add(b.oldMirrorFindings(ctx, origin, info, theirs)...)
		r.add(b.checkCopy(ctx, origin, info, theirs, want)...)
		root, _, err = origin.root(ctx, &theirs.Config)
	}
	if err != nil {
		f := Finding{Level: Problem, Subject: b.stream, Topic: "origin", Text: err.Error(), Hint: failure.Hint(err)}
		if !errors.Is(err, kv.ErrBucketNotFound) {
			f.Level, f.Text = Unchecked, "the mirror's settings, the roster and the heartbeats: "+f.Text
		}
		r.add(f)
	}
	return root
}

// checkCopy compares a mirror's messages, settings and keys with its origin's. Unless the messages are known to agree,
// a row that only the mirror has may be a write that the origin has lost. It is then not taken for a leftover.
func (b *Bucket) checkCopy(
	ctx context.Context, origin *Bucket, ours, theirs *jetstream.StreamInfo, want Wanted,
) []Finding {
	c := &ours.Config
	parted, hasLeftovers := b.checkParting(ctx, c)
	if len(parted) > 0 && parted[0].Level == Problem {
		return parted
	}
	if otherLog(ours, theirs) {
		const text = "has messages from before its origin was re-created or restored"
		return []Finding{b.finding(Problem, "origin", b.copyAgain(c), text)}
	}
	all := slices.Concat(parted, b.comparedWithOrigin(c, &theirs.Config, want), b.keptRowFindings(&theirs.Config))
	if len(parted) == 0 {
		all = append(all, b.checkStall(ctx, origin, ours, theirs)...)
	}
	if len(parted) == 0 && canHaveLeftovers(ours, theirs) && (hasLeftovers || mayHaveLeftovers(ours, theirs)) {
		all = append(all, b.checkLeftovers(ctx, origin, want)...)
	}
	return all
}

// comparedWithOrigin returns the mirror's findings. It does not mend one by undoing a setting that was asked for.
func (b *Bucket) comparedWithOrigin(c, origin *config, want Wanted) []Finding {
	all := b.mirrorFindings(c, origin)
	for i, f := range all {
		asked := func(s Setting) bool {
			name, _ := s.field(c)
			_, given := want.Settings[s.Flag]
			return given && f.Topic == mirrorTopic+name
		}
		if slices.ContainsFunc(All(), asked) {
			all[i].mend = nil
		}
		// A plain --fix drops the rows that the origin has dropped. It does not cut a history, and a change of another setting
		// deletes nothing.
		name := strings.TrimPrefix(f.Topic, mirrorTopic)
		unasked := len(want.Settings) > 0 || name == "max_msgs_per_subject"
		if all[i].mend != nil && evicts(name, c, origin) && unasked && !want.MayEvict {
			all[i].mend = nil
			all[i].Hint = "the server will delete values for that; if you agree, run: " + b.fixCommand(yesFlag)
		}
	}
	return all
}

// otherLog reports whether a mirror has a message that its origin never had. The origin must have been read last.
func otherLog(mirror, origin *jetstream.StreamInfo) bool {
	m, o := &mirror.State, &origin.State
	if m.LastSeq > o.LastSeq {
		return true
	}
	// A mirror keeps the revisions and the times of its messages, and in one log those rise together.
	return m.Msgs > 0 && o.Msgs > 0 && o.FirstSeq <= m.FirstSeq && o.FirstTime.After(m.FirstTime) && origin.Created.After(m.FirstTime)
}

// copyAgain returns the hint to re-create a mirror.
func (b *Bucket) copyAgain(c *config) string {
	words := []string{"--mirror", strings.TrimPrefix(c.Mirror.Name, "KV_")}
	if domain := jsapi.Domain(apiOf(c.Mirror)); domain != "" {
		words = append(words, "--mirror-domain", domain)
	}
	usual := defaults()
	for _, s := range serverSettings() {
		if s.format(c) != s.format(&usual) {
			words = append(words, s.flag(c))
		}
	}
	return fmt.Sprintf("to copy the origin again, run: %s && %s", b.command("remove"), b.command("create", words...))
}

const mirrorTopic = "mirror."

// mirrorFindings reports the settings by which a mirror has other rows than its origin. A server removes values from each
// of the two by that stream's own settings.
func (b *Bucket) mirrorFindings(c, origin *config) (all []Finding) {
	mendable := func(name string, changes map[string]any, format string, args ...any) {
		f := b.finding(Problem, mirrorTopic+name, "run: "+b.fixCommand(), format, args...)
		var values []string
		for _, setting := range slices.Sorted(maps.Keys(changes)) {
			values = append(values, fmt.Sprintf("%s=%v", setting, changes[setting]))
		}
		f.done = saying("gave %v its origin's %s", b, strings.Join(values, ", "))
		f.mend = b.changing(c, changes)
		all = append(all, f)
	}
	// No update brings back the rows that a mirror has lost.
	lossy := func(name, flag, format string, args ...any) {
		hint := fmt.Sprintf("if it has lost none yet, run: %s; otherwise, %s", b.fixCommand(flag), b.copyAgain(c))
		all = append(all, b.finding(Problem, mirrorTopic+name, hint, format, args...))
	}
	if origin.AllowMsgTTL && c.MaxMsgsPerSubject != origin.MaxMsgsPerSubject {
		mendable("max_msgs_per_subject", map[string]any{"max_msgs_per_subject": origin.MaxMsgsPerSubject},
			"has other rows than its origin once a TTL ends: its history is %d, and the origin's %d", c.MaxMsgsPerSubject, origin.MaxMsgsPerSubject)
	}
	if origin.AllowMsgTTL && !c.AllowMsgTTL {
		mendable("allow_msg_ttl", map[string]any{"allow_msg_ttl": true}, "keeps expired rows: it ignores the TTLs that its origin allows")
	}
	if tighter(origin.MaxAge, c.MaxAge) {
		mendable("max_age", map[string]any{"max_age": origin.MaxAge}, "keeps expired rows: it lacks its origin's max age of %v", origin.MaxAge)
	}
	if tighter(c.MaxAge, origin.MaxAge) {
		lossy("max_age", "--max-age "+origin.MaxAge.String(), "loses rows after %v, which its origin keeps for longer", c.MaxAge)
	}
	smaller := tighter(c.MaxBytes, origin.MaxBytes)
	switch {
	case discardsOld(c) && !discardsOld(origin):
		lossy("discard", "--discard new", "loses its oldest rows when it is full, unlike its origin")
	case discardsOld(origin) && smaller:
		lossy("max_bytes", "--max-bytes "+sizeFlag(origin.MaxBytes), "loses rows at %s, which its origin has room for", size(c.MaxBytes))
	case discardsOld(origin) && (!discardsOld(c) || c.MaxBytes != origin.MaxBytes || c.MaxMsgs != origin.MaxMsgs):
		mendable("discard", map[string]any{"discard": origin.Discard, "max_bytes": origin.MaxBytes, "max_msgs": origin.MaxMsgs},
			"keeps the rows that its origin evicts when it is full")
	case smaller:
		all = append(all, b.finding(Note, mirrorTopic+"max_bytes", "run: "+b.fixCommand("--max-bytes", sizeFlag(origin.MaxBytes)),
			"is smaller than its origin, and stops copying at %s", size(c.MaxBytes)))
	}
	if tighter(c.MaxMsgSize, origin.MaxMsgSize) {
		mendable("max_msg_size", map[string]any{"max_msg_size": origin.MaxMsgSize}, "can't copy its origin's values of over %d bytes", c.MaxMsgSize)
	}
	if origin.AllowRollup && !c.AllowRollup {
		mendable("allow_rollup_hdrs", map[string]any{"allow_rollup_hdrs": true}, "allows no rollups, by which its origin purges a key")
	}
	return all
}

// mirrorConfig returns the settings of a new mirror that keeps and removes the same values as its origin. A mirror can have
// neither markers nor batches of its own; it copies the origin's.
func (b *Bucket) mirrorConfig(m *jetstream.StreamSource, origin *config) config {
	return config{
		Name: b.stream, Mirror: m, Replicas: 1, Storage: origin.Storage, Compression: origin.Compression,
		MaxMsgsPerSubject: origin.MaxMsgsPerSubject, MaxAge: origin.MaxAge, AllowMsgTTL: origin.AllowMsgTTL,
		MaxBytes: origin.MaxBytes, MaxMsgs: origin.MaxMsgs, MaxMsgSize: origin.MaxMsgSize, Discard: origin.Discard,
		MaxConsumers: origin.MaxConsumers,
		AllowRollup:  origin.AllowRollup, DenyPurge: origin.DenyPurge, DenyDelete: true, AllowDirect: true, MirrorDirect: true,
	}
}

// awaitCopy waits until a mirror has what its origin has now. A node that started earlier would be ready with a part of the rows.
func (b *Bucket) awaitCopy(ctx context.Context, m *jetstream.StreamSource) error {
	origin, start, err := b.origin(ctx, m)
	if err != nil {
		return err
	}
	filtered := m.FilterSubject != "" || len(m.SubjectTransforms) > 0
	return b.await(ctx, "the mirror to catch up", func(info *jetstream.StreamInfo) bool {
		switch {
		case !connected(info):
			return false
		case info.State.LastSeq >= start.State.LastSeq:
			return true
		}
		now, _ := origin.info(ctx) // its last messages may have been removed
		return info.Mirror.Lag == 0 && now != nil && (filtered || info.State.Msgs >= now.State.Msgs)
	})
}
