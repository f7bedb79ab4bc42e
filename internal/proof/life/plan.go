package life

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// event is something that happens to a fleet. When run returns, every process and link is back.
type event struct {
	name string
	run  func(context.Context, *world, choice) error
}

// choice is what the seed decides about one event.
type choice struct {
	// pick selects the server or the node.
	pick int
	// length is how long the fault lasts.
	length time.Duration
}

// lanes run side by side. Each plays its events one after another, in an order from the seed.
var lanes = [][]event{
	{
		{"restart a server", restartServer},
		{"kill a server", killServer},
		{"pause a server", pauseServer},
		{"change the replicas", changeReplicas},
	},
	{
		{"restart a node", restartNode},
		{"kill a node", killNode},
		{"pause a node", pauseNode},
		{"pause the leader", pauseLeader},
	},
	{
		{"cut a node off", cutNodeOff},
		{"start a node without NATS", startWithoutNATS},
		{"replace a node", replaceNode},
		{"send an error", sendAnError},
	},
	{
		{"import", importMany},
		{"deploy", deploy},
		{"write an invalid value", writeInvalidValue},
		{"start empty", startEmpty},
		{"compact", compactBuckets},
	},
	{
		{"break the hooks", breakTheHooks},
		{"crash on a stored row", crashOnAStoredRow},
		{"damage a store", damageAStore},
		{"lose the registry", loseTheRegistry},
		{"overlap without NATS", overlapWithoutNATS},
	},
	{
		{"start and stop a twin", startAndStopATwin},
		{"remove markers early", removeMarkersEarly},
		{"cut the name's owner off", cutTheNameOff},
		{"pause a follower", pauseFollower},
	},
	trialLane,
}

// The bounds of a fault's length, and of the time between two events of a lane.
const (
	shortestFault, longestFault = time.Second, 6 * time.Second
	shortestGap, longestGap     = 500 * time.Millisecond, 3 * time.Second
)

func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return (least + time.Duration(random.Int64N(int64(most-least)))).Round(time.Millisecond)
}

// play runs the lanes until the time is up and each event has happened. An event that fails ends the life.
func (w *world) play(ctx context.Context) {
	until := time.Now().Add(w.Time)
	var wg sync.WaitGroup
	for i, lane := range lanes {
		wg.Go(func() {
			if err := w.playLane(ctx, lane, rand.New(rand.NewPCG(w.Seed, uint64(i))), until); err != nil {
				w.fail(err)
			}
		})
	}
	wg.Wait()
}

func (w *world) playLane(ctx context.Context, lane []event, random *rand.Rand, until time.Time) error {
	for round := 0; ; round++ {
		for _, i := range random.Perm(len(lane)) {
			if round > 0 && time.Now().After(until) {
				return nil
			}
			if err := sleep(ctx, between(random, shortestGap, longestGap)); err != nil {
				return err
			}
			c := choice{pick: random.IntN(1 << 16), length: between(random, shortestFault, longestFault)}
			began := time.Now()
			if err := lane[i].run(ctx, w, c); err != nil {
				return fmt.Errorf("%s: %w", lane[i].name, err)
			}
			w.eventsOver.Add(1)
			w.logf("  over after %v: %s", time.Since(began).Round(time.Second/10), lane[i].name)
		}
	}
}
