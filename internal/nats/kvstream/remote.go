package kvstream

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

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/sys/backoff"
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

// WatchedKeys is the key in natsperm.Local for the large keys that a watch of a subject prefix has seen.
type WatchedKeys string

// Read reads one message from the stream leader. found is false if there is none.
func (st *Stream) Read(
	ctx context.Context, req jsclient.MsgGetRequest,
) (msg jsclient.StoredMsg, found bool, err error) {
	info := st.API.Reach.LastInfo()
	isOwnRecord := st.API.Heartbeats || kv.Reserved(strings.TrimPrefix(req.LastFor+req.NextFor, st.Prefix)) // and small
	if isOwnRecord || info == nil || sidebucket.Describes(info.Config.Description) || jsapi.Local(st.API.Conn, info) {
		return st.API.Message(ctx, st.Name, req)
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
		ctx, release := Outlast(ctx, jsclient.ResendEvery)
		defer release()
		msg, err := st.readRemote(ctx, req, info)
		done <- result{msg, err}
	}()
	select {
	case r := <-done:
		return r.msg, r.err == nil && r.msg.Seq != 0, r.err
	case <-ctx.Done():
		return msg, false, st.API.WithDialFailure(fmt.Errorf("%w: %w", jsclient.ErrNoAnswer, ctx.Err()))
	}
}

// UnseenMayBeLarge reports whether ReadUnseen needs a consumer.
func (st *Stream) UnseenMayBeLarge(info *jetstream.StreamInfo) bool {
	isLimited := info.Config.MaxMsgSize > 0 && st.IsSmall(uint64(info.Config.MaxMsgSize))
	return !isLimited && !st.IsSmall(info.State.Bytes) && !jsapi.Local(st.API.Conn, info)
}

// ReadUnseen is Read for a message whose size no watch has seen, so that it may be large. info is recent.
func (st *Stream) ReadUnseen(
	ctx context.Context, req jsclient.MsgGetRequest, info *jetstream.StreamInfo,
) (msg jsclient.StoredMsg, found bool, err error) {
	if !st.UnseenMayBeLarge(info) {
		return st.API.Message(ctx, st.Name, req)
	}

	msg, err = st.readLarge(ctx, req)
	return msg, err == nil && msg.Seq != 0, err
}

// readRemote is Read for a reply that may cross a leaf node's link. The message is zero if there is none.
func (st *Stream) readRemote(
	ctx context.Context, req jsclient.MsgGetRequest, info *jetstream.StreamInfo,
) (jsclient.StoredMsg, error) {
	ctx, cancel := st.Deadline(ctx)
	defer cancel()
	if st.mayBeLarge(ctx, req, info) {
		return st.readLarge(ctx, req)
	}
	slot := &st.remote.overdue[(xxhash.Sum64String(req.LastFor)+req.Seq)%uint64(len(st.remote.overdue))]
	var delivering atomic.Bool
	try := func(ctx context.Context) (jsclient.StoredMsg, error) {
		leader := jsclient.LeaderOf(st.API.Reach.LastInfo())
		if lost := slot.Load(); lost != nil && lost.req == req {
			if delivering.Swap(true) { // an earlier copy of the request is finding out
				<-ctx.Done()
				return jsclient.StoredMsg{}, fmt.Errorf("%w: %w", jsclient.ErrNoAnswer, ctx.Err())
			}
			defer delivering.Store(false)
			now, err := st.API.StreamInfo(ctx, st.Name)
			if err != nil {
				return jsclient.StoredMsg{}, err
			}
			if leader = jsclient.LeaderOf(now); leader == lost.leader { // no election explains the silence
				return st.readLarge(ctx, req)
			}
			delivering.Store(false)
		}
		defer time.AfterFunc(readOverdue, func() { slot.Store(&overdueRead{req, leader}) }).Stop()
		return st.API.MessageOnce(ctx, st.Name, req)
	}
	msg, err := jsclient.Resend(ctx, st.API, jsclient.ResendEvery, try)
	lost := slot.Load()
	wasOverdue := err == nil && lost != nil && lost.req == req && slot.CompareAndSwap(lost, nil)
	if wasOverdue && !st.IsSmall(msg.Size()) {
		keys, _ := st.sharedLargeKeys()
		keys.Add(strings.TrimPrefix(msg.Subject, st.Prefix))
		st.remote.surprises.Add(1)
	}
	return msg, err
}

// sharedLargeKeys returns the set of a watch on the same connection, which its node stores, or else the bucket's own.
func (st *Stream) sharedLargeKeys() (_ *bucket.LargeKeys, watched bool) {
	if keys, ok := natsperm.Local(st.API.Conn).Load(WatchedKeys(st.Prefix)); ok {
		return keys.(*bucket.LargeKeys), true
	}
	return st.LargeKeys, false
}

// mayBeLarge reports whether there is a reason to expect a large reply to req.
func (st *Stream) mayBeLarge(ctx context.Context, req jsclient.MsgGetRequest, info *jetstream.StreamInfo) bool {
	key := strings.TrimPrefix(req.LastFor, st.Prefix) // "" for a read by revision
	shared, watched := st.sharedLargeKeys()
	if st.LargeKeys.MayHave(key) || shared.MayHave(key) {
		return true
	}
	// These clients would otherwise close the link in each run, or for each large row.
	isCommand := bucket.IsShortLived(ctx) && !st.IsSmall(info.State.Bytes)
	surprises := st.remote.surprises.Load()
	expectsMore := surprises > 1 || (surprises == 1 && !watched) // a watch may have lost one race
	return (isCommand || expectsMore) && !st.isSmallAtAReplica(ctx, req, info)
}

// isSmallAtAReplica reports whether a direct get finds a small message or none. Its reply is not in base64, but may
// come from a replica or a mirror that lags.
func (st *Stream) isSmallAtAReplica(ctx context.Context, req jsclient.MsgGetRequest, info *jetstream.StreamInfo) bool {
	body, err := json.Marshal(req)
	if err != nil || !info.Config.AllowDirect || st.remote.noDirect.Load() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, jsclient.ResendEvery)
	defer cancel()
	reply, err := st.API.Exchange(ctx, &nats.Msg{Subject: st.API.Prefix + "DIRECT.GET." + st.Name, Data: body})
	if err != nil && !errors.Is(err, context.Canceled) {
		st.remote.noDirect.Store(true)
	}
	return err == nil && st.IsSmall(uint64(jsclient.MessageSize(reply.Header, reply.Data)))
}

// IsSmall reports whether a message of this size fits in a reply to STREAM.MSG.GET.
func (st *Stream) IsSmall(bytes uint64) bool {
	return bytes <= uint64(jsapi.LargestGet(st.API.Conn.MaxPayload()))
}

// ReadMessage reads a message for a write, so it waits for a connection and for a server that restarts.
func (st *Stream) ReadMessage(
	ctx context.Context, req jsclient.MsgGetRequest,
) (msg jsclient.StoredMsg, found bool, err error) {
	err = st.ReadThroughRestart(ctx, func(ctx context.Context) (err error) {
		msg, found, err = st.Read(ctx, req)
		if st.isRestarting(err) {
			_, _ = st.ReadSettings(ctx) // a backlog shares this wait for the server; the next read reports its failure
		}
		return err
	})
	if err != nil {
		return msg, false, jsclient.AsBucketError(st.Bucket, err)
	}
	return msg, found, nil
}

// Outlast returns a context that ends some time after ctx, for the same reason.
func Outlast(ctx context.Context, by time.Duration) (context.Context, context.CancelFunc) {
	var later context.Context
	var cancel context.CancelFunc
	if deadline, ok := ctx.Deadline(); ok {
		later, cancel = context.WithDeadline(context.WithoutCancel(ctx), deadline.Add(by))
	} else {
		later, cancel = context.WithCancel(context.WithoutCancel(ctx))
	}
	stop := context.AfterFunc(ctx, func() {
		if ctx.Err() == context.Canceled {
			_ = backoff.Sleep(later, by)
			cancel()
		}
	})
	return later, func() {
		stop()
		cancel()
	}
}
