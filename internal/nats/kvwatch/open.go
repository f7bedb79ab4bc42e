package kvwatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/pullbudget"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// This file opens a watch, and checks that its cursor can be resumed. Take a server that loses a write in a crash:
//
//	revision 8   a = 1
//	revision 9   b = 1    ◄ the cursor of a stopped node; the server then crashes, and loses this write
//	revision 9   c = 1    the number is used again
//
// JetStream would start the node's consumer at revision 10 without an error. The node would never receive key c. It would also
// keep key b, which the bucket no longer has.
//
// So Open reads some messages that the node has applied (its samples), and compares their times. Revision 9 has another time
// now, so Open returns a *kv.LogChangedError. It also refuses a re-created bucket, and a cursor after which messages may have
// been evicted. It checks for eviction before and after it creates the consumer, since messages can go in between.

// Kind is the purpose of a consumer.
type Kind uint8

const (
	openWatch Kind = iota
	Entries
	Keys // without values
)

// openTries is how many changes of the stream leader it takes for an open to fail.
const openTries = 3

func (src *Source) open(ctx context.Context, req kv.OpenRequest, filter string, kind Kind) (*watch, error) {
	for try := 1; ; try++ {
		w, err := src.openOnce(ctx, req, filter, kind)
		if !errors.Is(err, errLeaderMoved) || try == openTries {
			return w, err
		}
	}
}

func (src *Source) openOnce(ctx context.Context, req kv.OpenRequest, filter string, kind Kind) (_ *watch, err error) {
	caller := ctx
	ctx, cancel := src.stream.Deadline(caller)
	defer cancel()
	if !req.After.IsNone() {
		src.bucket.MustExist()
	}
	before, asked, err := src.bucket.ReadyWithInfo(ctx)
	if err != nil {
		return nil, err
	}
	if err := src.stream.Connected(ctx); err != nil {
		return nil, err
	}
	// Only the first watch overlaps its requests. A whole fleet opens the later ones at once, as after an outage.
	first := kind == openWatch && !src.watched.Swap(true)
	src.stream.API.RemoveLeftovers(ctx, src.stream.Name)
	awaitRemoval := src.stream.API.RemoveAbandoned(ctx, src.stream.Name, req.Abandoned)
	defer awaitRemoval()
	if !first {
		awaitRemoval()
	}
	if before == nil {
		asked = time.Now()
	}
	before, identity, err := src.checkLog(ctx, req, before, first)
	if err != nil {
		return nil, err
	}
	if err := src.checkExport(ctx, before); err != nil {
		return nil, err
	}
	place := src.placementAfter(ctx, req.After.Revision(), before)
	defer place.deletes.Wait()
	keyWalks := time.Duration(place.rounds) * jsclient.KeyWalk(before.State.NumSubjects)
	ctx, cancel = context.WithTimeout(caller, src.stream.Timeout-time.Since(asked)+keyWalks)
	defer cancel()
	w := src.newWatch(req, before)
	w.info.Identity, w.gaps.clock = identity, serverClock{kvstream.Nanos(before.TimeStamp), asked}
	w.listing = kind != openWatch
	if !w.listing { // for the reads of a mirror's origin, and of package fleet
		natsperm.Local(src.stream.API.Conn).Store(kvstream.WatchedKeys(src.stream.Prefix), src.stream.LargeKeys)
	}
	config := w.consumerConfig(&before.Config, kind == Keys)
	if filter != "" {
		config.FilterSubject, config.FilterSubjects = src.stream.Prefix+filter, nil
	}
	state, err := src.createAvoidingStalled(ctx, before, config, place)
	if jsclient.Code(err) == jsclient.CodeConsumerLimit && first && req.Abandoned != "" {
		// That one may have held the last place.
		awaitRemoval()
		state, err = src.createAvoidingStalled(ctx, before, config, place)
	}
	if err != nil {
		return nil, fmt.Errorf("create consumer: %w", jsclient.AsBucketError(src.stream.Bucket, err))
	}
	defer func() {
		if err != nil {
			w.abandon(ctx)
		}
	}()
	w.server = state.Cluster.Leader
	if err := w.attach(state.Name); err != nil {
		return nil, fmt.Errorf("bucket %q: subscribe: %w", src.stream.Bucket, err)
	}
	w.mu.Lock()
	w.in.last.pending = state.NumPending
	early := first && w.mayPullEarly(before, state.NumPending)
	if early { // the deliveries wait in the buffer, and are dropped with the watch if a check fails
		bucket.ReportEarlyPull(ctx)
		w.pullLocked()
	}
	w.mu.Unlock()
	after, err := w.checkConsumer(ctx, state)
	if err != nil {
		return nil, err
	}
	if !place.allows(state, after) {
		return nil, &lostError{bucket: src.stream.Bucket, why: "check consumer", err: errLeaderMoved}
	}
	awaitRemoval()
	if !w.listing && w.headNano == 0 {
		w.offer(after) // a mirror's watermark may need a question to its origin
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.alive.at = time.Now()
	// Only now, so that the check gets its time from the clock that checkConsumer has set.
	w.in.replica.due = req.After.Revision() < w.info.Last && before.Config.Replicas > 1
	w.noteReachedLocked()
	if w.relist && (before.Config.MaxMsgsPerSubject != 1 || after.Config.MaxMsgsPerSubject != 1) {
		if early {
			return nil, &lostError{bucket: src.stream.Bucket, why: "its history was changed while the watch opened"}
		}
		w.in.snapshot = snapshot{
			left: state.NumPending, end: after.State.LastSeq, window: 1,
			size:     messageOverhead + int(after.State.Bytes/max(after.State.Msgs, 1)),
			maxBatch: min(src.cfg.Batch, cmp.Or(state.Config.MaxBatch, math.MaxInt)),
		}
	}
	if !w.listing {
		src.watches.Store(w, nil)
	}
	w.pullLocked()
	return w, nil
}

// overlapBytes bounds the replies that an opening watch has under way at once. On a slow link, more would hold up the
// others until they time out.
const overlapBytes = 256 << 10

// fitOverlap reports whether a number of the log's messages, at their average size, are within overlapBytes.
func fitOverlap(messages uint64, log *jetstream.StreamState) bool {
	return messages*(log.Bytes/max(log.Msgs, 1)) <= overlapBytes
}

// mayPullEarly reports whether the watch may ask for its backlog before checkConsumer has ended.
func (w *watch) mayPullEarly(before *jetstream.StreamInfo, backlog uint64) bool {
	takesSnapshot := w.relist && before.Config.MaxMsgsPerSubject != 1
	return backlog > 0 && !takesSnapshot && fitOverlap(backlog, &before.State)
}

// checkConsumer reads the log again, and checks that the new consumer has skipped nothing that was evicted.
func (w *watch) checkConsumer(ctx context.Context, state jsclient.ConsumerState) (*jetstream.StreamInfo, error) {
	src, req := w.src, w.req
	after, err := w.bounds(ctx)
	if err != nil {
		return nil, fmt.Errorf("check consumer: %w", jsclient.AsBucketError(src.stream.Bucket, err))
	}
	if w.relist || src.ignoresGaps(req, after) {
		return after, nil
	}
	first := eviction.FirstForConsumer(req.After.Revision(), after.State.FirstSeq, state.Delivered.Stream)
	if !src.canResume(req, first, after) {
		return nil, &kv.ExpiredError{Bucket: src.stream.Bucket, Cursor: req.After, First: first}
	}
	return after, src.checkPinned(ctx, after, req.After, w.out.returned.nano)
}

// attach subscribes to the deliveries of the watch's new consumer.
func (w *watch) attach(consumer string) (err error) {
	nc, heartbeat := w.stream.API.Conn, w.src.cfg.Heartbeat
	w.consumer, w.info.Consumer = consumer, consumer
	w.nextSubject = w.stream.API.Prefix + "CONSUMER.MSG.NEXT." + w.stream.Name + "." + consumer
	w.puller = pullbudget.New(nc, pullbudget.Config{
		Subject: w.nextSubject, Inbox: w.inbox,
		Expires: max(jsclient.PullExpires, 3*heartbeat), Heartbeat: heartbeat,
	})
	w.background, w.stopBackground = natsperm.Watch(context.Background(), nc, w.inbox+".*", w.nextSubject)
	context.AfterFunc(w.background, func() { w.lose("pull", context.Cause(w.background)) })
	w.status = nc.StatusChanged(nats.CONNECTED, nats.CLOSED)
	if w.sub, err = nc.Subscribe(w.inbox+".*", w.onMessage); err != nil {
		return err
	}
	return w.sub.SetPendingLimits(-1, -1) // the open request is the limit
}

// checkLog checks that req can resume on the log, which it reads unless info has it. It reports a changed log only
// after a second check.
func (src *Source) checkLog(ctx context.Context, req kv.OpenRequest, info *jetstream.StreamInfo, overlap bool) (
	_ *jetstream.StreamInfo, _ protocol.LogAnswer, err error,
) {
	var c protocol.Confirmation
	for ; ; info = nil {
		if info == nil {
			if info, err = src.stream.InfoWithReserved(ctx); err != nil {
				return nil, 0, jsclient.AsBucketError(src.stream.Bucket, err)
			}
		}
		if c.Again, err = src.checkResume(ctx, req, info, overlap); !c.Again.Changed() || protocol.ChangeConfirmed(c) {
			return info, c.Again, err
		}
		if c.Quorum, err = src.quorumAgrees(ctx, info, req); err != nil {
			return nil, 0, fmt.Errorf("confirm that the bucket was re-created or restored: %w",
				jsclient.AsBucketError(src.stream.Bucket, err))
		}
	}
}

// quorumAgrees creates a consumer at the log's end, which needs a quorum and no right to write. It returns false if the
// consumer's replica has the cursor's revision although info lacks it. It then gives a new leader time to apply its log.
func (src *Source) quorumAgrees(ctx context.Context, info *jetstream.StreamInfo, req kv.OpenRequest) (bool, error) {
	if info.Config.Replicas <= 1 {
		return true, nil
	}
	state, err := src.stream.API.CreateConsumer(ctx, info, src.stream.NewConsumerConfig(&info.Config, req.Scope, "new"))
	if err != nil {
		return false, err
	}
	src.stream.API.DiscardConsumer(src.stream.Name, state.Name)
	cursor := req.After.Revision()
	outdated := info.State.LastSeq < cursor && state.Delivered.Stream >= cursor
	return !outdated, backoff.Sleep(ctx, min(time.Second, src.stream.Timeout/4))
}

// checkResume checks the log's identity and retention window before the watch's consumer is created.
func (src *Source) checkResume(ctx context.Context, req kv.OpenRequest, info *jetstream.StreamInfo, overlap bool) (
	protocol.LogAnswer, error,
) {
	cursor := req.After.Revision()
	if _, ok := req.After.Version.Uint64(); !ok && !req.After.IsNone() {
		return 0, &kv.UnsupportedError{Op: "open watch", Setting: "cursor", Detail: fmt.Sprintf("%v is not a stream revision", req.After)}
	}
	seen := protocol.LogSeen{
		NotedCreated: req.Known.CreatedUnixNano,
		Created:      info.Created.UnixNano(),
		Cursor:       cursor,
		Last:         info.State.LastSeq,
	}
	if protocol.LogIsSame(seen) == protocol.LogUnknown { // samples matter only if the result is still open
		atOnce := overlap && src.mayReadAtOnce(info, len(req.Known.Samples))
		if err := src.lookUp(ctx, &seen, req.Known.Samples, info.State, atOnce); err != nil {
			return 0, fmt.Errorf("look up samples: %w", jsclient.AsBucketError(src.stream.Bucket, err))
		}
	}
	answer := protocol.LogIsSame(seen)
	if answer == protocol.LogUnknown {
		passed, err := src.passedOwnMessage(ctx, req, info)
		if err != nil {
			return 0, fmt.Errorf("look for messages in scope: %w", jsclient.AsBucketError(src.stream.Bucket, err))
		}
		if passed {
			answer = protocol.LogRewound
		}
	}
	if info.Config.Mirror != nil {
		if answer != protocol.LogRewound || cursor <= seen.Last {
			src.idle.forget(cursor)
		} else if err := src.checkBehind(ctx, req, info); err != nil {
			return protocol.LogUnknown, err
		}
	}
	switch answer {
	case protocol.LogReplaced, protocol.LogRewound:
		changed := &kv.LogChangedError{
			Bucket: src.stream.Bucket, Replaced: answer == protocol.LogReplaced, Cursor: req.After,
			Last: info.State.LastSeq, Created: info.Created,
		}
		if req.Known.CreatedUnixNano != 0 {
			changed.NotedCreated = time.Unix(0, req.Known.CreatedUnixNano)
		}
		return answer, src.explainMove(ctx, changed, seen, req.Known.Samples, info)
	}
	if req.After.IsNone() {
		return answer, nil
	}
	whole := src.ignoresGaps(req, info) || src.canResume(req, info.State.FirstSeq, info)
	if _, ok := protocol.ResumeStart(cursor); !ok || !whole {
		return 0, &kv.ExpiredError{Bucket: src.stream.Bucket, Cursor: req.After, First: info.State.FirstSeq}
	}
	return answer, nil
}

func (src *Source) ignoresGaps(req kv.OpenRequest, info *jetstream.StreamInfo) bool {
	return req.OnGap == kv.GapIgnored && eviction.Of(src.stream.Retention(info)).Evicts()
}

// canResume applies eviction.CanResume to a log that begins at first.
func (src *Source) canResume(req kv.OpenRequest, first uint64, info *jetstream.StreamInfo) bool {
	log := src.stream.LogInfo(info)
	log.First = first
	return eviction.CanResume(req, log)
}

// mayReadAtOnce reports whether a number of reads by revision take one request each, and likely have small replies.
func (src *Source) mayReadAtOnce(info *jetstream.StreamInfo, reads int) bool {
	direct := jsapi.Local(src.stream.API.Conn, info) || !src.stream.LargeKeys.MayHave("")
	return direct && fitOverlap(uint64(reads), &info.State)
}

// lookUp reads the sampled messages from the leader. Stream info has the last message's time even if it was removed.
func (src *Source) lookUp(
	ctx context.Context, seen *protocol.LogSeen, samples []kv.Sample, log jetstream.StreamState, atOnce bool,
) error {
	reads, ctx := errgroup.WithContext(ctx)
	if !atOnce {
		reads.SetLimit(1)
	}
	found := make([]protocol.SampleFound, len(samples))
	for i, s := range samples {
		reads.Go(func() (err error) {
			if err = ctx.Err(); err == nil {
				found[i], err = src.find(ctx, s, log)
			}
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		return err
	}
	for i, s := range samples {
		if s.Revision == seen.Cursor {
			seen.AtCursor = found[i]
		} else {
			seen.Samples = append(seen.Samples, found[i])
		}
	}
	return nil
}

func (src *Source) find(ctx context.Context, s kv.Sample, log jetstream.StreamState) (protocol.SampleFound, error) {
	switch {
	case s.Revision == 0 || s.Revision > log.LastSeq:
		return protocol.SampleAbsent, nil
	case s.Revision == log.LastSeq && log.LastTime.UnixNano() == s.UnixNano:
		return protocol.SampleMatches, nil
	}
	msg, ok, err := src.stream.Read(ctx, jsclient.MsgGetRequest{Seq: s.Revision})
	switch {
	case err != nil || !ok:
		return protocol.SampleAbsent, err
	case msg.Time.UnixNano() == s.UnixNano:
		return protocol.SampleMatches, nil
	}
	return protocol.SampleDiffers, nil
}

func (src *Source) newWatch(req kv.OpenRequest, info *jetstream.StreamInfo) *watch {
	now := time.Now()
	w := &watch{
		stream:        src.stream,
		src:           src,
		req:           req,
		largestGet:    int(jsapi.LargestGet(src.stream.API.Conn.MaxPayload())),
		info:          src.stream.LogInfo(info),
		createdNano:   info.Created.UnixNano(),
		relist:        req.After.IsNone(),
		inbox:         src.stream.API.Conn.NewInbox(),
		positionMoved: make(chan struct{}, 1),
		wake:          make(chan struct{}, 1),
	}
	w.risk.Reset(w.info.Retention)
	w.risk.NoteLargest(req.Known.Floor.Largest, 0)
	w.risk.NoteLargest(w.info.Retention.Floor.Largest, w.info.Last)
	_, w.exact = req.Scope.Filters()
	start := mark{rev: req.After.Revision(), nano: eviction.WrittenAt(req)}
	w.clock.Store(&serverClock{kvstream.Nanos(info.TimeStamp), now})
	w.in.last, w.out.returned = start, start
	w.headNano = w.watermark(info)
	head := mark{rev: w.info.Last, nano: w.headNano}
	w.in.late = start.rev < head.rev
	w.out.reported.nano = head.nano
	if head.rev == start.rev {
		w.out.returned.advance(head.rev, head.nano)
	}
	w.plan, w.alive.at = probePlan{goal: head, received: unprobed, probedAt: now, dataAt: now}, now
	return w
}

func (w *watch) consumerConfig(stream *jetstream.StreamConfig, headersOnly bool) jsclient.ConsumerConfig {
	c := w.stream.NewConsumerConfig(stream, w.req.Scope, jsclient.DeliverLastPerSubject)
	c.HeadersOnly = headersOnly
	if !w.relist {
		c.DeliverPolicy = "by_start_sequence"
		c.OptStartSeq, _ = protocol.ResumeStart(w.req.After.Revision()) // checked by checkResume
	}
	return c
}

// abandon closes a watch even if ctx is done.
func (w *watch) abandon(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), jsclient.AbandonTimeout)
	defer cancel()
	_ = w.Close(ctx)
}

// checkExport returns a jsclient.SingletonError if it can prove one, and otherwise nil. A prefix that looks like a
// domain's usually is one, so it is checked only after a watch has failed.
func (src *Source) checkExport(ctx context.Context, info *jetstream.StreamInfo) error {
	a, known := src.stream.API, &src.stream.API.Reach.Imports
	mayBeDomain := jsapi.Domain(a.Prefix) != ""
	if a.IsDefault() || known.Streams.Load() || (mayBeDomain && !known.WatchLost.Load()) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, src.stream.Timeout/4) // the rest is for the watch
	defer cancel()
	ctx, stop := a.WhileConnected(ctx)
	defer stop()
	if mayBeDomain {
		if domain, err := a.IsDomain(ctx, src.stream.Name); domain || err != nil {
			known.Streams.Store(domain)
			return nil
		}
	}
	idle := src.stream.NewConsumerConfig(&info.Config, kv.Scope{}, "new")
	idle.FilterSubject, idle.FilterSubjects = src.stream.Prefix+"_fold.none", nil
	state, err := a.CreateConsumer(ctx, info, idle)
	if err != nil {
		return nil // the watch's own consumer gets the same error
	}
	defer a.DiscardConsumer(src.stream.Name, state.Name)
	streams, err := a.StreamsResponses(ctx, a.Prefix+"CONSUMER.MSG.NEXT."+src.stream.Name+"."+state.Name)
	if err == nil && !streams {
		return fmt.Errorf("bucket %q: %w", src.stream.Bucket, jsclient.SingletonError(src.stream.Name))
	}
	known.Streams.Store(streams)
	return nil
}
