package kvwatch

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/trim"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// This file decides which replicas may serve a consumer. Take a bucket whose delete markers were removed:
//
//	revision 7   a = 1      overwritten, but still in the server's files
//	revision 8   delete a   purged by a compaction
//	revision 9   the record that markers up to revision 8 were removed
//
// A replica that recovers from a crash has revision 7 again, until it has replayed the purge. Meanwhile it serves
// consumers, and reports that it is current. So a read that includes a revision up to 8 needs the stream leader.
// A cluster places each consumer on a random replica, so the watch creates consumers until one is on the leader.

const (
	// quickPlacements is how many consumers are created without a pause, for each replica.
	quickPlacements = 4
	// The pauses before the later ones start at placementPauseFirst, and double up to placementPauseLast.
	placementPauseFirst = 10 * time.Millisecond
	placementPauseLast  = time.Second
)

// errLeaderMoved means that a consumer that needs the stream leader was created on an earlier one.
var errLeaderMoved = errors.New("the stream leader changed while the watch opened")

// placement says where a watch's consumer may be.
type placement struct {
	// tries is how many consumers the watch should have time to create.
	tries int
	// needsLeader waits for the bucket's record, if that decides.
	needsLeader func() bool
}

// placementAfter returns the placement of a consumer that reads the revisions after a cursor. info must list the
// reserved keys. It sends a request only if there is a record that may or may not lie after the cursor.
func (src *Source) placementAfter(ctx context.Context, cursor uint64, info *jetstream.StreamInfo) placement {
	subject := src.stream.Prefix + trim.RecordKey
	replicated := info.Config.Replicas > 1 && jsapi.Clustered(info)
	if !replicated || info.State.Subjects[subject] == 0 || cursor >= info.State.LastSeq {
		return placement{tries: 1, needsLeader: func() bool { return false }}
	}

	needsLeader := sync.OnceValue(func() bool {
		if cursor == 0 {
			return true
		}

		msg, found, err := src.stream.Read(ctx, jsclient.MsgGetRequest{LastFor: subject})
		return err != nil || !found || trim.ParseRecord(msg.Data, msg.Seq).UpTo > cursor
	})
	go needsLeader() // overlaps the creation of the first consumer

	return placement{tries: quickPlacements * info.Config.Replicas, needsLeader: needsLeader}
}

// allows reports whether the watch may read from a consumer.
func (p placement) allows(consumer jsclient.ConsumerState, info *jetstream.StreamInfo) bool {
	return consumer.IsOnLeader(info) || !p.needsLeader()
}

// createConsumer creates consumers until p allows one, and deletes the others.
func (src *Source) createConsumer(
	ctx context.Context, info *jetstream.StreamInfo, config jsclient.ConsumerConfig, p placement,
) (jsclient.ConsumerState, error) {
	var deletes sync.WaitGroup
	defer deletes.Wait()

	state, err := src.stream.API.CreateConsumer(ctx, info, config)
	if err != nil {
		return state, err
	}

	for misses := 1; !p.allows(state, info); misses++ {
		misplaced := state.Name
		deletes.Go(func() { src.deleteConsumer(ctx, misplaced) })

		if info, err = src.prepareRetry(ctx, info, misses); err == nil {
			state, err = src.stream.API.CreateConsumer(ctx, info, config)
		}
		if jsclient.Code(err) == jsclient.CodeConsumerLimit { // the misplaced one may have held the last place
			deletes.Wait()
			state, err = src.stream.API.CreateConsumer(ctx, info, config)
		}
		if err != nil {
			return state, fmt.Errorf("a compacted bucket is read from its stream leader, attempt %d: %w", misses+1, err)
		}
	}
	return state, nil
}

// prepareRetry returns the stream info for the next consumer. After many misses it pauses and reads the info again,
// since the leader may be gone.
func (src *Source) prepareRetry(
	ctx context.Context, info *jetstream.StreamInfo, misses int,
) (*jetstream.StreamInfo, error) {
	pauses := misses - quickPlacements*info.Config.Replicas
	if pauses < 0 {
		return info, ctx.Err()
	}

	pause := backoff.Double(placementPauseFirst, pauses, placementPauseLast)
	if err := backoff.Sleep(ctx, backoff.Shorten(pause)); err != nil {
		return nil, err
	}
	return src.stream.API.StreamInfo(ctx, src.stream.Name)
}

// deleteConsumer deletes a consumer even if ctx is done. If that fails, the bucket's next watch deletes it.
func (src *Source) deleteConsumer(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), jsclient.AbandonTimeout)
	defer cancel()

	if src.stream.API.DeleteConsumer(ctx, src.stream.Name, name) != nil {
		src.stream.API.Leftovers.Add(name)
	}
}
