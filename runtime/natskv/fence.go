package natskv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

var _ kv.Fencer = (*Bucket)(nil)

// proofValue is the value written to check keys. It is never read.
var proofValue = []byte("0")

// fenceCheck is a fence key and its expected revision. The zero value means no check.
type fenceCheck struct {
	key    int
	expect uint64
	absent bool // the key must have no message
}

// checkOf returns a check of the record at revision fence, or none if that is 0. It rotates through the fence keys.
func (b *Bucket) checkOf(fence uint64) fenceCheck {
	if fence == 0 {
		return fenceCheck{}
	}
	key, expect := protocol.FenceCheck(fence, b.checks.Add(1))
	if fence == noRecord {
		return fenceCheck{key: key, absent: true}
	}
	if r := b.record.Load(); r != nil && r.revision == fence && !r.whole { // only its first key is known to be there
		return fenceCheck{key: 0, expect: fence}
	}
	return fenceCheck{key: key, expect: expect}
}

func (c fenceCheck) enabled() bool { return c.expect != 0 || c.absent }

// header returns h with the expected sequence added: that of the fence key if c is enabled, and otherwise expect, for
// the message's own key. It does not modify h.
func (c fenceCheck) header(b *Bucket, h nats.Header, expect uint64) nats.Header {
	if !c.enabled() && expect == expectAny {
		return h
	}
	out := make(nats.Header, len(h)+2)
	for name, v := range h {
		out[name] = v
	}
	c.set(b, out, expect)
	return out
}

// set is like header, but modifies h. The checked subject must be literal: with a wildcard, a replicated stream accepts
// writes that an in-flight Fence should block.
func (c fenceCheck) set(b *Bucket, h nats.Header, expect uint64) {
	switch {
	case c.enabled():
		h[kvstream.HeaderExpectedSeq] = []string{strconv.FormatUint(c.expect, 10)}
		h[kvstream.HeaderExpectedOf] = []string{b.stream.Prefix + kv.FenceKey(c.key)}
	case expect != expectAny:
		h[kvstream.HeaderExpectedSeq] = []string{strconv.FormatUint(expect, 10)}
	}
}

// checkMoved reads the fence key after a wrong-sequence error. It returns nil if the write may be retried.
func (b *Bucket) checkMoved(ctx context.Context, c fenceCheck) error {
	key := kv.FenceKey(c.key)
	read, err := b.readKey(ctx, key)
	if err == nil && read.msg.Seq == 0 && !c.absent { // a deposed leader may lack the record
		read, err = b.confirm(ctx, read)
	}
	if err != nil {
		return fmt.Errorf("find out why the server refused the write: %w", err)
	}
	refused := protocol.CheckRefused{Expected: c.expect, Found: read.msg.Seq}
	if c.absent && refused.Found == 0 {
		return nil
	}
	if protocol.CheckMoved(refused) {
		return &kv.FenceMovedError{Bucket: b.name, Key: key, Want: c.expect, Got: refused.Found}
	}
	return nil
}

// InstallFence writes the fence record unconditionally, in one batch. It returns a *kv.UnsupportedError if the bucket
// could lose the record or does not allow atomic publish. Applications call runtime.Fence instead.
func (b *Bucket) InstallFence(ctx context.Context, token string) (kv.Version, error) {
	last, err := b.installFence(ctx, token, nil, 0)
	if err != nil {
		return kv.Version{}, fmt.Errorf("install fence: %w", err)
	}
	return last, nil
}

// maxPadding limits the messages that precede a record of ReplaceFence.
const maxPadding = 255

// ReplaceFence is like InstallFence, on condition that the record at revision is current. See [kv.Coordinator].
//
// It writes check keys a random number of times first. A re-created or rewound bucket would otherwise give the record the revision
// of an earlier one, and so accept a write that has been in flight since then.
func (b *Bucket) ReplaceFence(ctx context.Context, token string, revision uint64) (kv.Version, error) {
	padding := jitter.Below(1 + max(0, min(maxPadding, b.cfg.MaxBatch-protocol.FenceKeys)))
	last, err := b.installFence(ctx, token, &revision, padding)
	if errors.Is(err, kv.ErrUnsupported) || errors.As(err, new(*kv.BatchSizeError)) { // there may be room for the record alone
		last, err = b.installFence(ctx, token, &revision, 0)
	}
	if first, ok := errors.AsType[*kv.ConflictError](err); ok {
		err = &kv.FenceMovedError{Bucket: b.name, Key: first.Key, Got: first.Current.Seq()}
	}
	if err != nil {
		return kv.Version{}, fmt.Errorf("replace fence: %w", err)
	}
	return last, nil
}

// installFence writes padding check keys and the record, on condition of the one at revision *after if that is not nil.
func (b *Bucket) installFence(ctx context.Context, token string, after *uint64, padding int) (kv.Version, error) {
	value, err := kv.FenceValue(token)
	if err != nil {
		return kv.Version{}, err
	}
	lookup := ctx
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	stored, err := b.readStoredFence(ctx)
	if err != nil {
		return kv.Version{}, err
	}
	config := &stored.info.Config
	err = b.checkFenceable(config)
	if err == nil && token != "" { // a bucket that loses the empty token admits the same writers
		err = b.checkOutlivesRestart(config)
	}
	if err != nil {
		return kv.Version{}, err
	}
	if protocol.FenceKeys > b.cfg.MaxBatch {
		return kv.Version{}, &kv.BatchSizeError{Ops: protocol.FenceKeys, Limit: b.cfg.MaxBatch}
	}
	s := batchWrite{name: "install fence", fences: true, padding: padding, forever: config.AllowMsgTTL}
	if last, remaining := stored.settled(); remaining == 0 {
		s.settled = strconv.FormatUint(last, 10)
	}
	for i := range padding { // on the keys that other checks use, so that it takes no more room than those
		s.batch.Ops = append(s.batch.Ops, kv.BatchOp{Kind: kv.BatchPut, Key: kv.CheckKey(i % protocol.FenceKeys), Value: proofValue})
	}
	for i := range protocol.FenceKeys {
		s.batch.Ops = append(s.batch.Ops, kv.BatchOp{Kind: kv.BatchPut, Key: kv.FenceKey(i), Value: value})
	}
	s.expect = slices.Repeat([]uint64{expectAny}, len(s.batch.Ops))
	// The condition precedes the other fence keys: the server can't check a key that the batch has already written. It checks one
	// key, since replicas refuse a check of a key that a write in flight is checking.
	switch {
	case after == nil:
	case *after == 0:
		s.batch.Ops[padding].Kind, s.expect[padding] = kv.BatchUpdate, 0
	default:
		s.batch.Fence = *after
	}
	last, err := b.send(ctx, lookup, &s)
	b.tail.forget() // it may be from an earlier log, in which a record had the same revision
	return last, b.fenceLimitError(err)
}

// fenceLimitError returns an error that names the bucket limit that the record exceeded, or else err.
func (b *Bucket) fenceLimitError(err error) error {
	var api *APIError
	if !errors.As(err, &api) || errors.Is(err, kv.ErrOutcomeUnknown) {
		return err
	}
	no := &kv.UnsupportedError{Op: "fence", Detail: fmt.Sprintf("bucket %q has no room for the record's %d messages: %s", b.name, protocol.FenceKeys, api.Description)}
	switch full := api.ErrCode == jsclient.CodeStoreFailed; {
	case api.ErrCode == jsclient.CodeMessageTooLarge:
		no.Setting, no.Advice = "MaxValueSize",
			"allow values of 1024 bytes or more: run "+b.stream.FixCommand("--max-value-size 1024")
	case full && strings.Contains(api.Description, "maximum bytes"):
		no.Setting, no.Advice = "MaxBytes",
			fmt.Sprintf("raise the limit that %s shows, by adding --fix and a larger --max-bytes%s",
				b.api.CheckCommand(b.stream.Name), b.stream.MarkersHint())
	case full && strings.Contains(api.Description, "maximum messages"):
		no.Setting, no.Advice = "MaxMsgs",
			fmt.Sprintf("remove the limit that %s shows: `nats stream edit %s --max-msgs=-1`",
				b.api.CheckCommand(b.stream.Name), b.stream.Name)
		no.Advice += b.stream.EditWarning() + b.stream.MarkersHint()
	default:
		return err
	}
	return no
}

// checkFenceable returns an error if the bucket could lose its fence record or cannot store it atomically.
func (b *Bucket) checkFenceable(c *jetstream.StreamConfig) error {
	refuse := func(setting, detail, advice string) error {
		return b.stream.Unsupported("fence", setting, detail, advice)
	}
	switch {
	case c.Mirror != nil:
		return refuse("Mirror", "is a mirror of stream "+c.Mirror.Name, "fence the bucket that it mirrors")
	case len(c.Sources) > 0:
		return refuse("Sources", "sources messages from other streams, which bypass the fence",
			"run `nats stream edit "+b.stream.Name+" --interactive` and remove its sources"+b.stream.EditWarning())
	case c.Retention != jetstream.LimitsPolicy:
		return refuse("Retention", fmt.Sprintf("has retention %v, which removes consumed messages", c.Retention), "re-create the bucket with the retention \"limits\"")
	case !c.AllowAtomicPublish:
		return b.stream.NoBatches("fence", nil)
	case c.MaxAge > 0 && !c.AllowMsgTTL:
		return refuse("MessageTTL", fmt.Sprintf("would lose its fence record after %v", c.MaxAge), b.keepRecordAdvice())
	case kvstream.DiscardsOld(c):
		return refuse("DiscardOld", fmt.Sprintf("discards its oldest messages at %d bytes or %d messages, its fence record among them", c.MaxBytes, c.MaxMsgs),
			"run "+b.stream.FixCommand("--discard new")+", or set no limit")
	case c.DiscardNewPerSubject:
		return refuse("DiscardNewPerSubject", "rejects updates to existing keys, so its fence could never be replaced",
			"re-create the bucket without discard-new-per-subject")
	}
	return b.stream.CheckKeyStored(c, kv.FenceKey(0))
}

// checkOutlivesRestart returns an error if a restart of the server could remove the record. When it opens a file store, the
// server removes all that is older than the max age, also what is exempt, unless the stream has age-out markers.
func (b *Bucket) checkOutlivesRestart(c *jetstream.StreamConfig) error {
	if c.MaxAge == 0 || c.SubjectDeleteMarkerTTL > 0 || c.Storage == jetstream.MemoryStorage {
		return nil
	}
	detail := fmt.Sprintf("has a max age of %v and no expiry markers, "+
		"so a restart of nats-server would remove its fence record", c.MaxAge)
	return b.stream.Unsupported("fence", "MarkerTTL", detail, b.keepRecordAdvice())
}

func (b *Bucket) keepRecordAdvice() string {
	return "run " + b.stream.FixCommand("--marker-ttl 1s") +
		", or create the bucket with fold.BucketConfig.MarkerTTL; or set no max age"
}

// CheckFence returns a *kv.UnsupportedError if the bucket's present settings can't keep a fencing token. It also returns an
// error if they can, but the stored record would age out and must be installed again. It writes nothing.
func (b *Bucket) CheckFence(ctx context.Context) error {
	stored, err := b.readStoredFence(ctx)
	if err != nil {
		return fmt.Errorf("check fence: %w", err)
	}
	config := &stored.info.Config
	if err := cmp.Or(b.checkFenceable(config), b.checkOutlivesRestart(config)); err != nil {
		return err
	}
	if config.MaxAge > 0 && stored.msg.Seq != 0 &&
		kvstream.Header(stored.header, kvstream.HeaderTTL) != kvstream.TTLNever {
		return fmt.Errorf("bucket %q: %w", b.name, bucket.ErrAgesOut)
	}
	return nil
}

// ProveFence verifies that the fence record at revision is current, by a conditional write to a reserved key. See
// [kv.Fencer].
func (b *Bucket) ProveFence(ctx context.Context, revision uint64) (kv.Version, error) {
	if revision == 0 {
		return kv.Version{}, errors.New("prove fence: no revision")
	}
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	b, err := b.writeTarget(ctx)
	if err != nil {
		return kv.Version{}, fmt.Errorf("prove fence: %w", err)
	}
	return b.writeCheck(ctx, "prove fence", proofValue, nil, revision)
}
