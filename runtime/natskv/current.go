package natskv

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file confirms reads. A deposed stream leader answers them from its stale copy, and can do so even after its
// successor has acknowledged a write of the same client.
//
// While every replica follows one leader there is no deposed one, and the stream's info shows that. Otherwise a read
// needs a marker, which only a leader with a majority can store. If the leader has a tenure, any marker confirms all
// reads before it. If not, the marker expects the revision that was read, which needs nats-server 2.11. The callers of
// one process share their markers.

// headerCancels is ours, on a marker that has taken the ID of a call.
const headerCancels = "Fold-Cancels"

var errNotConfirmed = errors.New("the stream leader has not confirmed it")

var (
	_ bucket.EntryConfirmer = (*Bucket)(nil)
	_ kv.LeaderConfirmer    = (*Bucket)(nil)
)

// keyRead is a read of a key's last message.
type keyRead struct {
	key    string
	msg    jsclient.StoredMsg // zero if there is none
	during bucket.Span
	// current is true once msg is taken to have been the last one at some moment since the read began. unproven is true
	// if that rests only on a leader's contact with its majority just before the read.
	current, unproven bool
}

func (b *Bucket) readKey(ctx context.Context, key string) (keyRead, error) {
	began := time.Now()
	msg, _, err := b.stream.ReadMessage(ctx, jsclient.MsgGetRequest{LastFor: b.stream.Prefix + key})
	return keyRead{key: key, msg: msg, during: bucket.Since(began)}, err
}

// ConfirmEntry returns read if that result of [Bucket.Entry] was current, and otherwise a later one. A mirror asks its
// origin, or stands in for one that can't be read. It is for the packages of this module.
func (b *Bucket) ConfirmEntry(ctx context.Context, key string, read kv.Entry, during bucket.Span) (kv.Entry, error) {
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	origin, err := b.writeTarget(ctx)
	now := keyRead{key: key, msg: jsclient.StoredMsg{Seq: read.Version.Seq()}, during: during}
	isMirror := err == nil && origin.stream.Settings.Load().Config.Mirror != nil
	// The origin's next heartbeat is up to a second away. Only an absent row, or this client's own write, is worth
	// that.
	isAbsent := now.msg.Seq == 0 || read.IsTombstone()
	if isMirror && (isAbsent || origin.stream.LacksOwnWrite(ctx)) {
		err = origin.stream.AwaitOrigin(ctx, during.Began)
	}
	if err == nil && (origin != b || isMirror) {
		now, err = origin.readKey(ctx, key)
	}
	if err == nil {
		now, err = origin.confirm(ctx, now)
	}
	switch {
	case err != nil:
		return kv.Entry{}, unconfirmed("read", key, err)
	case now.msg.Seq == read.Version.Seq():
		return read, nil
	case now.msg.Seq == 0:
		return kv.Entry{}, nil
	}
	u, err := origin.stream.DecodeStored(now.msg)
	return kv.Entry{Update: u}, err
}

// confirm returns read as current, or a later read that is.
func (b *Bucket) confirm(ctx context.Context, read keyRead) (_ keyRead, err error) {
	if read.current, err = b.stream.HadSoleLeader(ctx, read.during); read.current || err != nil {
		return read, err
	}
	if b.api.Reach.Tenure().MayCover(read.during) && b.takesMarkers() {
		if _, err := b.proofs.share(ctx, "", b.proveTenure); err != nil {
			return read, err
		}
		if read.current = b.api.Reach.Tenure().Covers(read.during); read.current {
			return read, nil
		}
	}
	current, err := b.proofs.share(ctx, read.key, func(ctx context.Context) (keyRead, error) {
		return b.confirmKey(ctx, read)
	})
	if err != nil {
		return read, err
	}
	return current, nil
}

// proveTenure stores a marker, and extends the leader's tenure up to it.
func (b *Bucket) proveTenure(ctx context.Context) (keyRead, error) {
	sent := time.Now()
	marker, err := b.storeProof(ctx)
	if err == nil {
		err = b.extendTenure(ctx, marker, sent)
	}
	return keyRead{}, err
}

// extendTenure asks the leader whether it has a marker that was sent no earlier than the time sent.
func (b *Bucket) extendTenure(ctx context.Context, marker uint64, sent time.Time) error {
	_, err := b.stream.ReadSettings(ctx)
	if err == nil {
		b.api.Reach.NoteCommit(marker, sent)
	}
	return err
}

// confirmKey returns a read of the key that was current at some moment during the call. read is an earlier one.
func (b *Bucket) confirmKey(ctx context.Context, read keyRead) (_ keyRead, err error) {
	if onlyRevision := read.msg.Seq != 0 && read.msg.Subject == ""; onlyRevision { // other callers need the message
		if read, err = b.readKey(ctx, read.key); err != nil {
			return read, err
		}
	}
	var marker uint64 // any message after it was written during this call
	for attempt := range writeAttempts {
		if attempt > 0 {
			if read.current, err = b.stream.HadSoleLeader(ctx, read.during); read.current || err != nil {
				return read, err
			}
		}
		unanimous := b.api.Reach.Unanimity().Holds() // the next read then needs no marker
		if !unanimous && b.provesKeys() {
			if _, err := b.mark(ctx, attempt, b.expectation(read.key, read.msg.Seq)); err == nil {
				read.current = true
				return read, nil
			}
		}
		if !unanimous && marker == 0 {
			if marker, err = b.storeProof(ctx); err != nil {
				return read, err
			}
		}
		if attempt > 0 { // the markers of several callers can refuse each other
			pause := backoff.Shorten(backoff.Double(kvstream.WriteWaitFirst, attempt, writeWaitMost))
			if err := backoff.Sleep(ctx, pause); err != nil {
				return read, err
			}
		}
		if read, err = b.readKey(ctx, read.key); err != nil {
			return read, err
		}
		switch {
		case marker != 0 && read.msg.Seq > marker:
			read.current = true
		case unanimous || b.provesKeys():
		case read.msg.Seq != 0:
			read.current, read.unproven = true, true
		default:
			read.current, err = b.lacksKey(ctx, read.key)
		}
		if read.current || err != nil {
			return read, err
		}
	}
	return read, errNotConfirmed
}

// lacksKey reports whether a leader that is in contact with its majority has no message on the key.
func (b *Bucket) lacksKey(ctx context.Context, key string) (bool, error) {
	info, err := b.api.StreamInfoWith(ctx, b.stream.Name, map[string]string{"subjects_filter": b.stream.Prefix + key})
	if err != nil {
		return false, jsclient.AsBucketError(b.name, err)
	}
	return len(info.State.Subjects) == 0, nil
}

// expectation returns the headers of a message that is stored only if another key is at a revision.
func (b *Bucket) expectation(key string, revision uint64) nats.Header {
	return nats.Header{
		kvstream.HeaderExpectedSeq: {strconv.FormatUint(revision, 10)},
		kvstream.HeaderExpectedOf:  {b.stream.Prefix + key},
	}
}

// provesKeys reports whether a marker can expect the revision of another key, which needs nats-server 2.11.
func (b *Bucket) provesKeys() bool {
	version := b.stream.Settings.Load().Config.Metadata[jsclient.MetaVersion]
	return b.takesMarkers() && jsclient.LevelOfVersion(version) >= jsclient.LevelMessageTTL
}

func unconfirmed(op, key string, err error) error {
	if lost, ok := errors.AsType[*OutcomeUnknownError](err); ok { // of a marker, not of the caller's write
		err = lost.Err
	}
	err = fmt.Errorf("the server that answered may no longer lead the bucket: %w", err)
	return &kv.NotWrittenError{Op: op, Key: key, Attempts: 1, Err: err}
}

// ConfirmLeader stores a delete marker on a reserved key if the bucket is replicated. See kv.LeaderConfirmer.
func (b *Bucket) ConfirmLeader(ctx context.Context) error {
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	b, err := b.writeTarget(ctx)
	if err != nil || b.stream.Unreplicated() {
		return err
	}
	info, err := b.stream.ReadSettings(ctx)
	if err == nil && info.Config.Replicas > 1 {
		_, err = b.storeProof(ctx)
	}
	if err != nil {
		return unconfirmed("confirm leader", "", err)
	}
	return nil
}

// storeProof stores a marker, and returns its revision. That is 0 if the bucket takes none. The caller then relies on
// the leader's recent contact with a majority.
func (b *Bucket) storeProof(ctx context.Context) (uint64, error) {
	if !b.takesMarkers() {
		return 0, nil
	}
	_, h := deleteHeader(false)
	v, err := b.writeCheck(ctx, "confirm leader", nil, h, 0)
	if b.noteMarkerRefused(err) {
		if _, lookup := b.stream.ReadSettings(ctx); lookup == nil {
			return 0, nil
		}
	}
	return v.Seq(), err
}

// mark sends a marker with further headers, once. It is a delete marker, so that other clients list no new key.
// Each attempt waits longer for the reply, for a leader that is only slow.
func (b *Bucket) mark(ctx context.Context, attempt int, further nats.Header) (pubAck, error) {
	ctx, cancel := context.WithTimeout(ctx, jsclient.ResendEvery+time.Duration(attempt)*writeWaitMost)
	defer cancel()
	_, h := deleteHeader(false)
	maps.Copy(h, further)
	ack, err := b.publish(ctx, "confirm leader", b.message(b.nextCheckKey(), nil, h), nil, b.api.Exchange)
	b.noteMarkerRefused(err)
	return ack, err
}

func (b *Bucket) nextCheckKey() string { return kv.CheckKey(int(b.checks.Add(1) % protocol.FenceKeys)) }

// takesMarkers reports whether to send a marker. A side bucket gets none, since nodes count its keys.
func (b *Bucket) takesMarkers() bool {
	refused := b.markerRefused.Load()
	isSide := b.api.Heartbeats || sidebucket.Describes(b.stream.Settings.Load().Config.Description)
	return !isSide && (refused == nil || time.Since(*refused) > kvstream.SettingsLife)
}

// noteMarkerRefused reports whether the error of a marker will last, as in a full bucket or without the permission.
//
// Writes then go without claims, and reads without a proof, so only a known cause counts. Any other error may be that
// of an election, or of the wait for a leader before the marker was sent.
func (b *Bucket) noteMarkerRefused(err error) bool {
	lasts := errors.Is(err, nats.ErrPermissionViolation) || isFull(err) || isOutOfStorage(err) ||
		jsclient.Code(err) == jsclient.CodeMessageTooLarge || jsclient.Code(err) == jsclient.CodeSealed
	if lasts {
		b.markerRefused.Store(new(time.Now()))
	}
	return lasts
}

// writeCheck writes a check key. Storing that twice does no harm, so it is sent again when no answer comes.
func (b *Bucket) writeCheck(
	ctx context.Context, op string, value []byte, h nats.Header, fence uint64,
) (kv.Version, error) {
	key := kv.CheckKey(int(b.checks.Load() % protocol.FenceKeys))
	for wait := jsclient.ResendEvery; ; wait += writeWaitMost { // grows, for a leader that is only slow
		try, cancel := context.WithTimeout(ctx, wait)
		marker := &singleWrite{b: b, value: value, header: h, decide: atAny, fence: fence, repeatable: true}
		v, err := b.writeAs(try, &call{retries: retries{op: op, key: key}, began: time.Now()}, marker)
		cancel()
		lost := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, nats.ErrDisconnected) ||
			errors.Is(err, kvstream.ErrLeaderChanged)
		if !lost || backoff.Sleep(ctx, kvstream.WriteWaitFirst) != nil {
			return v, err
		}
	}
}
