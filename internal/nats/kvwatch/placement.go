package kvwatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/trim"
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
//
// To load a bucket with history, the server first lists the last revision of each key, also for a consumer that is then
// deleted. Where that list is long, the watch creates one consumer at a time, and so none after the one that it keeps.

const (
	// quickRounds is how many rounds of consumers are created without a pause.
	quickRounds = 6
	// The pauses before the later ones start at placementPauseFirst, and double up to placementPauseLast.
	placementPauseFirst = 10 * time.Millisecond
	placementPauseLast  = time.Second
	// limitPauses is how many such pauses a cluster gets to stop counting a deleted consumer, about a second in all.
	limitPauses = 7
	// longList is the number of keys from which a needless list costs a fleet more than another round trip.
	longList = 20_000
)

// errMisplaced means that the cluster has placed each new consumer on a follower.
var errMisplaced = errors.New("a compacted bucket needs a consumer on its stream leader, and none was placed there")

// errLeaderMoved means that a consumer that needs the stream leader was created on an earlier one.
var errLeaderMoved = errors.New("the stream leader changed while the watch opened")

// placement says where a watch's consumer may be.
type placement struct {
	// rounds is how many rounds of consumers the watch should have time to create.
	rounds int
	// listsKeys is true if the server lists the keys in scope for each consumer.
	listsKeys bool
	// oneAtATime is set once a consumer has shown that this list is long.
	oneAtATime bool
	// deletes has the deletions of the consumers that were not chosen.
	deletes sync.WaitGroup
	// needsLeader waits for the bucket's record, if that decides.
	needsLeader func() bool
}

// placementAfter returns the placement of a consumer that reads the revisions after a cursor. info must list the
// reserved keys. It sends a request only if there is a record that may or may not lie after the cursor.
func (src *Source) placementAfter(ctx context.Context, cursor uint64, info *jetstream.StreamInfo) *placement {
	subject := src.stream.Prefix + trim.RecordKey
	replicated := info.Config.Replicas > 1 && jsapi.Clustered(info)
	if !replicated || info.State.Subjects[subject] == 0 || cursor >= info.State.LastSeq {
		return &placement{rounds: 1, needsLeader: func() bool { return false }}
	}

	needsLeader := sync.OnceValue(func() bool {
		if cursor == 0 {
			return true
		}

		msg, found, err := src.stream.Read(ctx, jsclient.MsgGetRequest{LastFor: subject})
		return err != nil || !found || trim.ParseRecord(msg.Data, msg.Seq).UpTo > cursor
	})
	go needsLeader() // overlaps the creation of the first consumer

	p := &placement{rounds: quickRounds, needsLeader: needsLeader}
	p.listsKeys = cursor == 0 && info.Config.MaxMsgsPerSubject != 1
	if p.listsKeys { // a round may have only one consumer
		p.rounds *= info.Config.Replicas
	}
	return p
}

// allows reports whether the watch may read from a consumer.
func (p *placement) allows(consumer jsclient.ConsumerState, info *jetstream.StreamInfo) bool {
	return consumer.IsOnLeader(info) || !p.needsLeader()
}

// createConsumer creates consumers until p allows one, and begins to delete the others. If they are cheap, later rounds
// create several at once, so that the unluckiest node of a fleet needs only a few more round trips.
func (src *Source) createConsumer(
	ctx context.Context, info *jetstream.StreamInfo, config jsclient.ConsumerConfig, p *placement,
) (jsclient.ConsumerState, error) {
	state, err := src.createSome(ctx, info, config, p, 1)

	for round := 1; errors.Is(err, errMisplaced); round++ {
		if info, err = src.prepareRound(ctx, info, p, round); err != nil {
			return state, fmt.Errorf("%w after %d attempts: %w", errMisplaced, round, err)
		}

		n := min(2*round, info.Config.Replicas+1)
		if p.oneAtATime {
			n = 1
		}

		state, err = src.createSome(ctx, info, config, p, n)
		if jsclient.Code(err) == jsclient.CodeConsumerLimit { // misplaced ones may have held the last places
			state, err = src.createAfterDeletes(ctx, info, config, p)
		}
	}
	return state, err
}

// createAfterDeletes creates one consumer in the place of the misplaced ones. A consumer's own server confirms its
// deletion, but the meta leader enforces the limit, and may count that consumer a little longer.
func (src *Source) createAfterDeletes(
	ctx context.Context, info *jetstream.StreamInfo, config jsclient.ConsumerConfig, p *placement,
) (jsclient.ConsumerState, error) {
	p.deletes.Wait()
	for pauses := 0; ; pauses++ {
		state, err := src.createSome(ctx, info, config, p, 1)
		if jsclient.Code(err) != jsclient.CodeConsumerLimit || pauses == limitPauses {
			return state, err
		}
		if backoff.Sleep(ctx, backoff.Double(placementPauseFirst, pauses, placementPauseLast)) != nil {
			return state, err
		}
	}
}

// createSome creates n consumers, returns one that p allows, and begins to delete the others. It returns errMisplaced
// if there are only others.
func (src *Source) createSome(
	ctx context.Context, info *jetstream.StreamInfo, config jsclient.ConsumerConfig, p *placement, n int,
) (chosen jsclient.ConsumerState, err error) {
	states := make([]jsclient.ConsumerState, n)
	errs := make([]error, n)

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var creates sync.WaitGroup
	for i := range n {
		creates.Go(func() {
			states[i], errs[i] = src.stream.API.CreateConsumer(ctx, info, config)
			if errs[i] == nil && p.allows(states[i], info) {
				cancel() // another may be waiting for a server that is down
			}
		})
	}
	creates.Wait()

	for i, state := range states {
		switch {
		case errs[i] != nil:
		case chosen.Name == "" && p.allows(state, info):
			chosen = state
		default:
			p.oneAtATime = p.listsKeys && state.NumPending >= longList
			p.deletes.Go(func() { src.deleteConsumer(ctx, state.Name) })
		}
	}

	switch {
	case chosen.Name != "":
		return chosen, nil
	case slices.Contains(errs, nil):
		return chosen, errMisplaced
	}
	return chosen, errs[0]
}

// prepareRound returns the stream info for the next consumers. After many misses it pauses and reads the info again,
// since the leader may be gone.
func (src *Source) prepareRound(
	ctx context.Context, info *jetstream.StreamInfo, p *placement, round int,
) (*jetstream.StreamInfo, error) {
	pauses := round - quickRounds
	if pauses < 0 {
		return info, ctx.Err()
	}

	if p.oneAtATime { // many more misses are then mere chance
		pauses /= max(info.Config.Replicas, 1)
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
