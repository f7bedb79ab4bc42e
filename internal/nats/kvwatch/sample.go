package kvwatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/runtime/kv"
)

// This file samples a log in two ways. Reads of single revisions cost the server little, but they fetch the values, and
// most of them miss if the log is sparse. Windows suit any log, but the server visits every key for each of them.

const (
	// samplePatience is how long a request that is sent beside others waits for its messages.
	samplePatience = 3 * time.Second

	// readsAtOnce reads of random revisions take about 2 MiB if the messages have maxAverageBytes. It would take six of
	// maxReadBytes among them to fill what a server queues for a connection.
	readsAtOnce     = 512
	maxAverageBytes = 4 << 10
	maxReadBytes    = 8 << 20

	// windowBytes bounds the messages of a window. They have no values, but their headers may be large.
	windowBytes = 512 << 10
	// manyKeys is the number of keys from which windows that are read at once would hold up the server's other work.
	manyKeys = 500_000
)

// ErrLargeValues means that the replies of [Sampler.Read] might be too large for the connection or a leaf node's link.
var ErrLargeValues = errors.New("the values may be too large to read many at once")

// Sampler reads samples of a log. They may be out of date, since it checks nothing.
type Sampler struct {
	src  *Source
	info *jetstream.StreamInfo
}

// Sampler returns a sampler of the log that info describes. It sends no request.
func (src *Source) Sampler(info *jetstream.StreamInfo) Sampler { return Sampler{src, info} }

// Read returns the messages, without their values, at those of the revisions that have one. The revisions must be
// chosen at random, so that their messages are of the average size.
func (s Sampler) Read(ctx context.Context, revisions []uint64) ([]kv.Update, error) {
	st, state := s.src.stream, &s.info.State
	largest := min(uint64(st.API.Conn.MaxPayload()), state.Bytes)
	if limit := s.info.Config.MaxMsgSize; limit > 0 {
		largest = min(largest, uint64(limit))
	}
	if st.UnseenMayBeLarge(s.info) || largest > maxReadBytes || state.Bytes > maxAverageBytes*state.Msgs {
		return nil, ErrLargeValues
	}

	found := make([]kv.Update, len(revisions))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(readsAtOnce)
	for i, revision := range revisions {
		read := func() (err error) {
			found[i], err = s.readOne(ctx, revision)
			return err
		}
		if i > 0 {
			reads.Go(read)
		} else if err := read(); err != nil { // it goes alone, since the server logs each request that it denies
			return nil, err
		}
	}
	if err := reads.Wait(); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(found, func(u kv.Update) bool { return u.Key == "" }), nil
}

// readOne returns the zero value if the revision has no message.
func (s Sampler) readOne(ctx context.Context, revision uint64) (kv.Update, error) {
	if err := ctx.Err(); err != nil {
		return kv.Update{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, samplePatience)
	defer cancel()

	st := s.src.stream
	msg, err := st.API.MessageOnce(ctx, st.Name, jsclient.MsgGetRequest{Seq: revision})
	if err != nil || msg.Seq == 0 {
		return kv.Update{}, err
	}
	return s.withoutValue(msg), nil
}

func (s Sampler) withoutValue(m jsclient.StoredMsg) kv.Update {
	st, headers := s.src.stream, m.Headers()
	u := kv.Update{Key: strings.TrimPrefix(m.Subject, st.Prefix), Version: kv.Revision(m.Seq)}
	u.UnixNano = m.Time.UnixNano()
	st.ApplyHeaders(&u, headers, kvstream.StatedSize(headers, m.Data))
	return u
}

// Window is a run of consecutive messages of a log.
type Window struct {
	// After is the revision after which it begins.
	After uint64
	// Messages have no values.
	Messages []kv.Update
	// Remaining counts the log's messages from the window's start to the log's end.
	Remaining uint64
}

// Windows reads at most size messages after each of a few revisions.
func (s Sampler) Windows(ctx context.Context, after []uint64, size int) ([]Window, error) {
	src, info := s.src, s.info
	if err := src.checkExport(ctx, info); err != nil {
		return nil, err
	}
	windows, errs := make([]Window, len(after)), make([]error, len(after))

	limit := info.Config.MaxConsumers
	leavesRoom := limit <= 0 || info.State.Consumers+2*len(after) <= limit
	atOnce := leavesRoom && info.State.NumSubjects < manyKeys
	if atOnce {
		var reads sync.WaitGroup
		for i := range after {
			reads.Go(func() { windows[i], errs[i] = s.readWindow(ctx, after[i], size, samplePatience) })
		}
		reads.Wait()
	}

	// What has failed is read alone, since the account may limit consumers too, or the link may be slow.
	for i, err := range errs {
		mayPassAlone := err != nil && !errors.Is(err, nats.ErrPermissionViolation)
		if !atOnce || mayPassAlone {
			windows[i], err = s.readAlone(ctx, after[i], size)
		}
		if err != nil {
			err = jsclient.AsBucketError(src.stream.Bucket, err)
			return nil, fmt.Errorf("sample the messages after revision %d: %w", after[i], err)
		}
	}
	return windows, nil
}

// readAlone is readWindow with more patience, and with further tries if a cluster drops the request.
func (s Sampler) readAlone(ctx context.Context, after uint64, size int) (Window, error) {
	for try := 1; ; try++ {
		w, err := s.readWindow(ctx, after, size, s.src.stream.Timeout)
		if !errors.Is(err, jsclient.ErrNoDelivery) || try == listTries {
			return w, err
		}
	}
}

func (s Sampler) readWindow(ctx context.Context, after uint64, size int, patience time.Duration) (Window, error) {
	if err := ctx.Err(); err != nil {
		return Window{}, err
	}
	st, info := s.src.stream, s.info
	sub, err := st.API.Conn.SubscribeSync(st.API.Conn.NewInbox() + ".0")
	if err != nil {
		return Window{}, err
	}
	defer func() { _ = sub.Unsubscribe() }()

	config := st.NewConsumerConfig(&info.Config, kv.AllKeys(), "by_start_sequence")
	config.OptStartSeq, config.HeadersOnly = after+1, true
	state, err := st.API.CreateConsumer(ctx, info, config)
	if err != nil {
		return Window{}, fmt.Errorf("create consumer: %w", err)
	}
	defer s.src.deleteConsumer(ctx, state.Name)

	ctx, cancel := context.WithTimeoutCause(ctx, patience, jsclient.ErrNoDelivery)
	defer cancel()
	size = min(size, cmp.Or(state.Config.MaxBatch, size))
	messages, err := st.API.Pull(ctx, st.Name+"."+state.Name, sub, size, windowBytes)
	if err != nil {
		return Window{}, fmt.Errorf("pull: %w", err)
	}

	w := Window{After: after, Messages: make([]kv.Update, len(messages)), Remaining: state.NumPending}
	for i, m := range messages {
		w.Messages[i] = s.withoutValue(m)
	}
	return w, nil
}
