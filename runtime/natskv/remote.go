package natskv

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/side"
	"github.com/typedfold/fold/internal/natsperm"
	"github.com/typedfold/fold/runtime/kv"
)

// This file chooses how to read one message.
//
// STREAM.MSG.GET is one request, and the stream leader answers it. But its reply has the message in base64, so for a
// row of 800 kB it exceeds the default max_payload, and a leaf node that receives it closes its link. Few buckets have
// such a row. So a read takes the slow way of deliver.go only if its key has had a large value, or if the same request
// has gone unanswered.

// readOverdue is when a read counts as unanswered. A leaf node reconnects after a second.
const readOverdue = 900 * time.Millisecond

// remoteReads is what the reads of a bucket in another cluster have learned.
type remoteReads struct {
	// overdue has the latest unanswered requests, by a hash of their key.
	overdue [64]atomic.Pointer[overdueRead]
	// surprises counts those that have turned out to be for a large message.
	surprises atomic.Int32
	// noDirect is set once a direct get has failed. The server logs each one that it denies.
	noDirect atomic.Bool
}

type overdueRead struct {
	req    jsclient.MsgGetRequest
	leader string
}

// watchedKeys is the key in natsperm.Local for the large keys that a watch of a subject prefix has seen.
type watchedKeys string

// read reads one message from the stream leader. found is false if there is none.
func (b *Bucket) read(ctx context.Context, req jsclient.MsgGetRequest) (msg jsclient.StoredMsg, found bool, err error) {
	info := b.api.Reach.LastInfo()
	isOwnRecord := b.api.Heartbeats || kv.Reserved(strings.TrimPrefix(req.LastFor+req.NextFor, b.prefix)) // and small
	if isOwnRecord || info == nil || side.Describes(info.Config.Description) || jsapi.Local(b.api.Conn, info) {
		return b.api.Message(ctx, b.stream, req)
	}
	if err := ctx.Err(); err != nil {
		return msg, false, err
	}
	// The read outlasts its caller. Otherwise callers with short deadlines would never learn why it gets no answer.
	type result struct {
		msg jsclient.StoredMsg
		err error
	}
	done := make(chan result, 1)
	go func() {
		ctx, release := outlast(ctx, jsclient.ResendEvery)
		defer release()
		msg, err := b.readRemote(ctx, req, info)
		done <- result{msg, err}
	}()
	select {
	case r := <-done:
		return r.msg, r.err == nil && r.msg.Seq != 0, r.err
	case <-ctx.Done():
		return msg, false, b.api.WithDialFailure(fmt.Errorf("%w: %w", jsclient.ErrNoAnswer, ctx.Err()))
	}
}

// readRemote is read for a reply that may cross a leaf node's link. The message is zero if there is none.
func (b *Bucket) readRemote(ctx context.Context, req jsclient.MsgGetRequest, info *jetstream.StreamInfo) (jsclient.StoredMsg, error) {
	ctx, cancel := b.deadline(ctx)
	defer cancel()
	if b.mayBeLarge(ctx, req, info) {
		return b.readLarge(ctx, req)
	}
	slot := &b.remote.overdue[(xxhash.Sum64String(req.LastFor)+req.Seq)%uint64(len(b.remote.overdue))]
	var delivering atomic.Bool
	msg, err := jsclient.Resend(ctx, b.api, jsclient.ResendEvery, func(ctx context.Context) (jsclient.StoredMsg, error) {
		leader := jsclient.LeaderOf(b.api.Reach.LastInfo())
		if lost := slot.Load(); lost != nil && lost.req == req {
			if delivering.Swap(true) { // an earlier copy of the request is finding out
				<-ctx.Done()
				return jsclient.StoredMsg{}, fmt.Errorf("%w: %w", jsclient.ErrNoAnswer, ctx.Err())
			}
			defer delivering.Store(false)
			now, err := b.api.StreamInfo(ctx, b.stream)
			if err != nil {
				return jsclient.StoredMsg{}, err
			}
			if leader = jsclient.LeaderOf(now); leader == lost.leader { // no election explains the silence
				return b.readLarge(ctx, req)
			}
			delivering.Store(false)
		}
		defer time.AfterFunc(readOverdue, func() { slot.Store(&overdueRead{req, leader}) }).Stop()
		return b.api.MessageOnce(ctx, b.stream, req)
	})
	lost := slot.Load()
	wasOverdue := err == nil && lost != nil && lost.req == req && slot.CompareAndSwap(lost, nil)
	if wasOverdue && !b.isSmall(msg.Size()) {
		keys, _ := b.sharedLargeKeys()
		keys.Add(strings.TrimPrefix(msg.Subject, b.prefix))
		b.remote.surprises.Add(1)
	}
	return msg, err
}

// sharedLargeKeys returns the set of a watch on the same connection, which its node stores, or else the bucket's own.
func (b *Bucket) sharedLargeKeys() (_ *bucket.LargeKeys, watched bool) {
	if keys, ok := natsperm.Local(b.api.Conn).Load(watchedKeys(b.prefix)); ok {
		return keys.(*bucket.LargeKeys), true
	}
	return bucket.LargeKeysOf(b), false
}

// mayBeLarge reports whether there is a reason to expect a large reply to req.
func (b *Bucket) mayBeLarge(ctx context.Context, req jsclient.MsgGetRequest, info *jetstream.StreamInfo) bool {
	key := strings.TrimPrefix(req.LastFor, b.prefix) // "" for a read by revision
	shared, watched := b.sharedLargeKeys()
	if bucket.LargeKeysOf(b).MayHave(key) || shared.MayHave(key) {
		return true
	}
	// These clients would otherwise close the link in each run, or for each large row.
	isCommand := bucket.IsShortLived(ctx) && !b.isSmall(info.State.Bytes)
	surprises := b.remote.surprises.Load()
	expectsMore := surprises > 1 || (surprises == 1 && !watched) // a watch may have lost one race
	return (isCommand || expectsMore) && !b.isSmallAtAReplica(ctx, req, info)
}

// isSmallAtAReplica reports whether a direct get finds a small message or none. Its reply is not in base64, but may
// come from a replica or a mirror that lags.
func (b *Bucket) isSmallAtAReplica(ctx context.Context, req jsclient.MsgGetRequest, info *jetstream.StreamInfo) bool {
	body, err := json.Marshal(req)
	if err != nil || !info.Config.AllowDirect || b.remote.noDirect.Load() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, jsclient.ResendEvery)
	defer cancel()
	reply, err := b.api.Exchange(ctx, &nats.Msg{Subject: b.api.Prefix + "DIRECT.GET." + b.stream, Data: body})
	if err != nil && !errors.Is(err, context.Canceled) {
		b.remote.noDirect.Store(true)
	}
	return err == nil && b.isSmall(uint64(jsclient.MessageSize(reply.Header, reply.Data)))
}

func (b *Bucket) isSmall(bytes uint64) bool {
	return bytes <= uint64(jsapi.LargestGet(b.api.Conn.MaxPayload()))
}
