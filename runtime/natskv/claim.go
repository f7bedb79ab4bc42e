package natskv

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/nats/kvwatch"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// This file implements bucket.ClaimLog, and gives a call the claims of its context.

// headerReserves is ours. It has the note of a reservation.
const headerReserves = "Fold-Reserves"

var _ bucket.ClaimLog = bulkLog{}

// useClaims gives the call its claims, which may be nil. first is the key of its first message, if that is a row.
//
// A claim becomes the ID by which the server deduplicates the call. Rivals send it too, so the call's own ID moves to
// another header. On several replicas, a message without room for both goes without its claim.
func (c *call) useClaims(b *Bucket, claims *bucket.Claims, first string) {
	if claims == nil {
		return
	}
	config := &b.stream.Settings.Load().Config
	c.claims, c.claimKey, c.write.HasClaims = claims, first, !claims.Until.IsZero()
	switch {
	case c.claim() == "", config.Replicas <= 1:
	case c.id == "":
		c.claimKey = ""
	default:
		c.idHeader, c.write.Window = headerCallID, config.Duplicates
	}
}

// claim returns that of the call's first message, or "".
func (c *call) claim() string {
	switch {
	case c == nil, c.claims == nil:
		return ""
	case len(c.claims.Inside) > 0:
		return c.claims.Inside[0].ID
	}
	return c.claims.Of(c.claimKey).ID
}

// renewClaims lets the call repeat a lost attempt after its claims have ended.
func (c *call) renewClaims(ctx context.Context) error {
	if !c.claims.HaveEnded() {
		return nil
	}
	if c.claims.Renew == nil {
		return bucket.ErrClaimed
	}
	claims, err := c.claims.Renew(ctx)
	if err == nil {
		c.claims = claims
	}
	return err
}

// claimedError is the acknowledgement of a message whose claim is on the stored message at a revision.
type claimedError struct{ revision uint64 }

func (claimedError) Error() string { return bucket.ErrClaimed.Error() }
func (claimedError) Unwrap() error { return bucket.ErrClaimed }

// withKept returns ops with a condition on each put that keeps a unique value.
func withKept(claims *bucket.Claims, ops []kv.BatchOp) []kv.BatchOp {
	if claims == nil {
		return ops
	}
	ops = slices.Clone(ops)
	for i := range ops {
		if keeps := claims.Of(ops[i].Key).Keeps; keeps != 0 {
			ops[i].Kind, ops[i].At = kv.BatchUpdate, kv.Revision(keeps)
		}
	}
	return ops
}

// ifKeptChanged replaces the failure of a condition that withKept has added, since the caller has set none.
func ifKeptChanged(claims *bucket.Claims, err error) error {
	if claims == nil {
		return err
	}
	if conflict, ok := errors.AsType[*kv.ConflictError](err); ok && claims.Of(conflict.Key).Keeps != 0 {
		return bucket.ErrRowChanged
	}
	return err
}

func (l bulkLog) Memo() *atomic.Value { return &l.b.memo }

func (l bulkLog) ClaimTerms() bucket.ClaimTerms {
	s := l.b.stream.Settings.Load()
	if !jsclient.ServerDeduplicates(&s.Config) || s.Config.Mirror != nil {
		return bucket.ClaimTerms{}
	}
	return bucket.ClaimTerms{
		Window: s.Config.Duplicates, Created: s.Created.UnixNano(), Reconnects: l.b.api.Conn.Stats().Reconnects,
	}
}

func (l bulkLog) Leader() string { return jsclient.LeaderOf(l.b.stream.Settings.Load().StreamInfo) }

func (l bulkLog) RenewTerms(ctx context.Context) error {
	ctx, cancel := l.b.stream.Deadline(ctx)
	defer cancel()
	_, err := l.b.stream.ReadSettings(ctx)
	return err
}

// ConfirmedHead differs from [Bucket.Head] in that it stores a marker only while a replica is silent.
func (l bulkLog) ConfirmedHead(ctx context.Context, match *uint64) (kv.LogInfo, error) {
	b := l.b
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	if err := b.awaitSendable(ctx); err != nil {
		return kv.LogInfo{}, err
	}

	info, err := b.stream.ReadSettings(ctx)
	mayBeStale := err == nil && info.Config.Replicas > 1 && jsclient.UnanimousLeader(info) == ""
	if mayBeStale && (match == nil || info.State.LastSeq < *match) {
		var marker uint64
		for marker, err = b.storeProof(ctx); err == nil; err = backoff.Sleep(ctx, kvstream.WriteWaitFirst) {
			if info, err = b.stream.ReadSettings(ctx); err != nil || info.State.LastSeq >= marker {
				break
			}
		}
	}
	if err != nil {
		return kv.LogInfo{}, markerFailure(err)
	}
	b.watches.Offer(info)
	return b.stream.LogInfo(info), nil
}

// Probe relies on the server's order: it looks for the ID before it refuses an unknown kind of rollup.
func (l bulkLog) Probe(ctx context.Context, id string) (uint64, error) {
	key, h := reservationOf(bucket.Reservation{ID: id})
	h[kvstream.HeaderRollup] = []string{"probe"}
	ack, err := l.b.sendClaim(ctx, key, h)
	return ack.Seq, err
}

func (l bulkLog) Reserve(ctx context.Context, r bucket.Reservation) (uint64, error) {
	key, h := reservationOf(r)
	ack, err := l.b.sendClaim(ctx, key, h)
	if ack.Duplicate {
		return 0, bucket.ErrClaimed
	}
	return ack.Seq, err
}

func stripeKey(stripe int) string { return "_fold.check.u" + strconv.Itoa(stripe) }

// reservationOf returns the key and the headers of a marker. It is a delete marker, so other clients list no new key.
func reservationOf(r bucket.Reservation) (string, nats.Header) {
	_, h := deleteHeader(false)
	h[kvstream.HeaderMsgID] = []string{r.ID}
	if r.Note != "" {
		h[headerReserves] = []string{r.Note}
	}
	return stripeKey(r.Stripe), h
}

// sendClaim sends a marker with a claim until the leader stores it, names the message that has the claim, or refuses a
// probe. The acknowledgement of the latter is zero.
func (b *Bucket) sendClaim(ctx context.Context, key string, h nats.Header) (pubAck, error) {
	if !b.takesMarkers() {
		return pubAck{}, bucket.ErrNoMarkers
	}
	ctx, cancel := b.stream.Deadline(ctx)
	defer cancel()
	for attempt := 0; ; attempt++ {
		try, cancel := context.WithTimeout(ctx, jsclient.ResendEvery+time.Duration(attempt)*writeWaitMost)
		ack, err := b.publish(try, "claim", b.message(key, nil, h), nil, b.api.Exchange)
		cancel()
		switch {
		case err == nil, jsclient.Code(err) == jsclient.CodeRollupRefused:
			return ack, nil
		case b.noteMarkerRefused(err):
			return ack, bucket.ErrNoMarkers
		case errors.Is(err, nats.ErrConnectionClosed):
			return ack, markerFailure(err)
		}
		if ended := backoff.Sleep(ctx, backoff.Double(time.Millisecond, attempt, writeWaitMost)); ended != nil {
			if err = markerFailure(err); !errors.Is(err, ended) {
				err = fmt.Errorf("%w: %w", err, ended)
			}
			return ack, err
		}
	}
}

// markerFailure returns the error of a marker, which may be nil, in a form that nobody takes for the row's outcome.
func markerFailure(err error) error {
	if lost, ok := errors.AsType[*OutcomeUnknownError](err); ok {
		err = lost.Err
	}
	return bucket.Unclassified(err)
}

func (l bulkLog) Link(ctx context.Context, revision uint64, stripe int) (bucket.Link, error) {
	ctx, cancel := l.b.stream.Deadline(ctx)
	defer cancel()
	read, err := l.b.readKey(ctx, stripeKey(stripe))
	if err == nil && read.msg.Seq < revision {
		read, err = l.b.confirm(ctx, read)
	}
	if err != nil || read.msg.Seq < revision {
		return bucket.Link{}, markerFailure(err)
	}

	msg := read.msg
	if msg.Seq > revision {
		next, found, err := l.b.stream.ReadMessage(ctx, jsclient.MsgGetRequest{Seq: revision, NextFor: ">"})
		if err != nil {
			return bucket.Link{}, err
		}
		if found {
			msg = next
		}
	}
	if msg.Seq != revision {
		return bucket.Link{IsGone: true, Time: msg.Time}, nil
	}
	return bucket.Link{Note: kvstream.Header(msg.Headers(), headerReserves), Time: msg.Time}, nil
}

// Since reads fewMessages singly. If it can't have a consumer, it reads up to mostMessages in that way.
const fewMessages, mostMessages = 4, 256

func (l bulkLog) Since(
	ctx context.Context, prefix string, after uint64, head kv.LogInfo, visit func(*kv.Update),
) error {
	if after >= head.Last {
		return nil
	}
	if head.Last-after <= fewMessages {
		if isDone, err := l.readSingly(ctx, prefix, after, 2*fewMessages, visit); isDone || err != nil {
			return err
		}
	}

	scope, err := kv.Prefixes(prefix)
	if err != nil {
		return err
	}
	req := kv.OpenRequest{Scope: scope, OnGap: kv.GapIgnored}
	if after >= head.First && after != 0 {
		req.After = kv.CursorAt(after)
	}
	err = l.b.watches.ListFrom(ctx, req, "", kvwatch.Entries, func(u *kv.Update) bool {
		visit(u)
		return true
	})
	if errors.As(err, new(*kv.ExpiredError)) { // all that is left is newer
		err = l.List(ctx, bulk.Listing{Scope: scope}, visit)
	}
	if !l.IsDenied(err) && jsclient.Code(err) != jsclient.CodeConsumerLimit {
		return err
	}
	switch isDone, readErr := l.readSingly(ctx, prefix, after, mostMessages, visit); {
	case isDone, readErr != nil && !l.IsDenied(readErr):
		return readErr
	}
	return fmt.Errorf("%w: %w", bucket.ErrNoListing, err)
}

// readSingly is Since without a consumer. It must reach the end of the log, since a key that is written again moves
// there. It returns false if that takes more than limit reads.
func (l bulkLog) readSingly(
	ctx context.Context, prefix string, after uint64, limit int, visit func(*kv.Update),
) (isDone bool, _ error) {
	for range limit {
		e, err := l.b.entryBy(ctx, jsclient.MsgGetRequest{Seq: after + 1, NextFor: l.b.stream.Prefix + prefix + ">"})
		switch {
		case errors.Is(err, kv.ErrKeyNotFound):
			return true, nil
		case err != nil:
			return false, err
		}
		visit(&e.Update)
		after = e.Version.Seq()
	}
	return false, nil
}

const (
	// nodePatience is how long AskNode waits, since a tool that subscribes to all subjects never answers.
	nodePatience = time.Second
	// The pause after a question depends on its cost. One that is denied leaves a line in the server's log.
	pauseIfNobody, pauseIfSilent, pauseIfDenied = time.Second, 30 * time.Second, 10 * time.Minute
)

func (l bulkLog) AskNode(ctx context.Context, group string, question []byte) (answer []byte, pause time.Duration) {
	nc, name := l.b.api.Conn, l.b.stream.Bucket
	natsperm.Expect(nc, natsperm.ExportAsk(name), natsperm.ExportReply(name))
	msg := &nats.Msg{
		Subject: peerask.Subject(name, name, l.Created().UnixNano(), group),
		Reply:   natsperm.ExportReply(name) + rand.Text(), Data: question,
	}
	end, err := peerask.Request(ctx, nc, msg, nodePatience, func(m *nats.Msg) bool {
		answer = m.Data
		return true
	})
	switch {
	case l.IsDenied(err):
		return nil, pauseIfDenied
	case err != nil, end == peerask.Answered:
		return answer, 0
	case end == peerask.Nobody:
		return nil, pauseIfNobody
	}
	return nil, pauseIfSilent
}
