package bucket

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// This file is what a bucket knows of claims. A claim is a message ID that all writers of one unique value derive
// alike, so the stream leader stores only the first of their messages. Package unique derives them.

var (
	// ErrClaimed means that another message has one of the write's claims, or that the claims have ended.
	ErrClaimed = NotWritten(errors.New("another write has claimed a unique value"))
	// ErrRowChanged means that a put has not found its row at the revision Claim.Keeps.
	ErrRowChanged = NotWritten(errors.New("the row keeps changing, and its unique values with it"))
	// ErrNoMarkers means that the bucket is full, or that the user may not write the reserved keys.
	ErrNoMarkers = errors.New("the bucket takes no marker")
	// ErrNoListing means that the user may not list the bucket, or that it has reached its limit of consumers.
	ErrNoListing = errors.New("the bucket can't be listed")
)

// Claim belongs to the message of one row.
type Claim struct {
	// ID is the message's ID, or empty.
	ID string
	// Keeps, if not 0, is the revision that a put must replace, because it relies on the row having a value there.
	Keeps uint64
}

// Reservation is a delete marker with a claim. A message has only one ID, so each further claim needs one.
type Reservation struct {
	ID string
	// Stripe selects the marker's key. Note says which row may follow, and is empty if none does.
	Stripe int
	Note   string
}

// Claims belong to one attempt at a write, a batch or a part of a plan. They travel in its context, since the layers
// between the gate and the bucket need not know of them. All methods allow a nil receiver.
type Claims struct {
	// Rows has the keys whose puts depend on claims.
	Rows map[string]Claim
	// Inside has the markers that must be part of the batch.
	Inside []Reservation
	// Until is the last time at which a message may be sent, or zero.
	Until time.Time
	// Renew, if not nil, returns later claims for the same rows and conditions. It lets a write repeat a lost attempt.
	Renew func(context.Context) (*Claims, error)
}

type claimsKey struct{}

// WithClaims returns the context of a write that has claims.
func WithClaims(ctx context.Context, c *Claims) context.Context {
	if c == nil {
		return ctx
	}
	return context.WithValue(ctx, claimsKey{}, c)
}

// ClaimsOf returns the claims of the context if any of them is for one of ops, and otherwise nil.
func ClaimsOf(ctx context.Context, ops ...kv.BatchOp) *Claims {
	c, _ := ctx.Value(claimsKey{}).(*Claims)
	for i := 0; c != nil && i < len(ops); i++ {
		if _, ok := c.Rows[ops[i].Key]; ok {
			return c
		}
	}
	return nil
}

// Of returns the claim of a row, or the zero value.
func (c *Claims) Of(key string) Claim {
	if c == nil {
		return Claim{}
	}
	return c.Rows[key]
}

// HaveEnded reports whether it is too late to send a message.
func (c *Claims) HaveEnded() bool { return c != nil && !c.Until.IsZero() && time.Now().After(c.Until) }

// ClaimTerms are the settings on which claims depend. A writer forgets what it knows of claims when they change.
type ClaimTerms struct {
	// Window is how long the stream leader remembers an ID. It is 0 if claims can't be used.
	Window time.Duration
	// Created is the bucket's creation time, in Unix nanoseconds.
	Created int64
	// Reconnects counts those of the connection, since a server that restarts forgets some IDs.
	Reconnects uint64
}

// Link describes the message that has a claim. It is zero for a row.
type Link struct {
	// Note is that of a reservation. IsGone is true if the message was overwritten, and may have been one.
	Note   string
	IsGone bool
	// Time is the server's when it stored the message. It is a later time if the message is gone.
	Time time.Time
}

// ClaimLog is a bucket whose writes honour the Claims of their context.
type ClaimLog interface {
	// ClaimTerms sends no request.
	ClaimTerms() ClaimTerms
	// Leader identifies the stream leader and its term, as of the cached settings. It is "" outside a cluster.
	Leader() string
	// RenewTerms reads the settings again.
	RenewTerms(ctx context.Context) error
	// ConfirmedHead returns a state of the log that was current at some moment during the call. If match is not nil,
	// any state that has that revision will do.
	ConfirmedHead(ctx context.Context, match *uint64) (kv.LogInfo, error)
	// Probe returns the revision of the message that has a claim, or 0. It stores nothing. It may return ErrNoMarkers.
	Probe(ctx context.Context, id string) (uint64, error)
	// Reserve returns the marker's revision. It may return ErrClaimed or ErrNoMarkers.
	Reserve(ctx context.Context, r Reservation) (uint64, error)
	// Link describes the message at a revision, which is a row or a marker of the stripe.
	Link(ctx context.Context, revision uint64, stripe int) (Link, error)
	// Since visits at least the last message of each key under a prefix that was written after a revision and up to
	// head, in the order of their revisions. It may begin again. Its error may match ErrNoListing.
	Since(ctx context.Context, prefix string, after uint64, head kv.LogInfo, visit func(*kv.Update)) error
	// AskNode sends a question to one of the running nodes in a group. If none answers, it returns how long to wait
	// before the next question.
	AskNode(ctx context.Context, group string, question []byte) (answer []byte, pause time.Duration)
	// Memo holds what the writers of this process share about claims.
	Memo() *atomic.Value
	// MayHaveTwoLeaders is that of bulk.Log.
	MayHaveTwoLeaders() bool
}
