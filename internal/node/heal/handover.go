package heal

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/nats/side"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/transport"
)

// This file removes the artifacts that were only handed over. The exporter does that, and so does each node that has
// seen the artifact, since a rollout stops the exporter.

// handOverMarks is the prefix of the empty objects that tell a hand-over from an artifact that somebody wants to keep.
func handOverMarks(s *series) string { return s.key + ".handovers/" }

// markHandOver must precede the upload.
func (a *Artifacts) markHandOver(ctx context.Context, m artifact.Manifest) error {
	return a.store.Put(ctx, handOverMarks(a.own)+transport.Name(m), strings.NewReader(""))
}

// handOverLife returns how long the hand-over of a store stays: long enough for a slow download, or for an ordinary one
// if its removal is urgent.
func handOverLife(storeBytes uint64, isUrgent bool) time.Duration {
	if isUrgent {
		return min(3*time.Second+time.Duration(storeBytes>>20)*time.Second, time.Hour)
	}
	return min(time.Minute+time.Duration(storeBytes>>16)*time.Second, time.Hour)
}

// surplusHandOvers returns the hand-overs that are over a minute old, and not among the latest three. Their early
// removal bounds the room that a rollout takes. Names don't tell the order, since several may have one revision.
func surplusHandOvers(began map[string]time.Time, now time.Time) []string {
	names := slices.SortedFunc(maps.Keys(began), func(a, b string) int { return began[a].Compare(began[b]) })
	older := names[:max(len(names)-3, 0)]
	return slices.DeleteFunc(older, func(name string) bool { return now.Sub(began[name]) < time.Minute })
}

// remover is the task that removes the hand-overs of the node's scope.
type remover struct {
	*exporter
	// standing has the time at which each known hand-over began, by its name.
	standing map[string]time.Time
	// listAt is when the marks are next listed, unless relist is set before.
	listAt time.Time
}

func (e *exporter) removeHandOvers(g *task.Group) {
	r := &remover{exporter: e}
	g.Add(task.Task{
		Name: "remove hand-overs", Do: r.run, Finish: r.finish, Wake: []*task.Signal{&e.handedOver},
		Retry: task.Pace{Least: minPeriod},
	})
}

func (r *remover) run(ctx context.Context) (task.Next, error) {
	if r.mayStand.Swap(false) || !time.Now().Before(r.listAt) {
		if err := r.list(ctx); err != nil {
			return task.Next{}, err
		}
	}

	surplus := surplusHandOvers(r.standing, time.Now())
	for name, began := range r.standing {
		isUrgent := slices.Contains(surplus, name) || r.hasPurged(name)
		if time.Since(began) < handOverLife(r.exportBytes(), isUrgent) {
			continue
		}
		if err := r.remove(ctx, name); err != nil && !isOutOfReach(err) { // or the node is only a restorer
			return task.Next{}, err
		}
		delete(r.standing, name)
	}
	if len(r.standing) > 0 { // a purge sends no signal
		return task.After(time.Second), nil
	}
	return task.Next{At: r.listAt}, nil
}

func (r *remover) list(ctx context.Context) error {
	room, err := r.side.Find(ctx, side.Manifests)
	isAbsent := errors.Is(err, side.ErrMissing) || errors.Is(err, side.ErrForeign) || isOutOfReach(err)
	if err != nil && !isAbsent {
		return err
	}

	standing := map[string]time.Time{}
	if !isAbsent {
		// Each node waits a little longer, so that a fleet does not remove an artifact all at once.
		spread := jitter.Below(core.Tasks(r.fold).Stretch(task.Pace{Least: time.Second, Share: pace.Poll}))
		for mark, err := range r.store.List(ctx, handOverMarks(r.own)) {
			if err != nil {
				return err
			}
			age := room.Info.TimeStamp.Sub(mark.ModTime) // by the server's clock
			standing[strings.TrimPrefix(mark.Key, handOverMarks(r.own))] = time.Now().Add(spread - age)
		}
	}
	r.standing, r.listAt = standing, time.Now().Add(pace.Jitter(maxPeriod))
	return nil
}

// hasPurged reports whether the node has applied the purge of a secret after the artifact's revision.
func (r *remover) hasPurged(name string) bool {
	return core.Follower(r.fold).PurgedSecret() > revisionOf(name)
}

// revisionOf returns the revision in an artifact's name, or 0.
func revisionOf(name string) uint64 {
	digits, _, _ := strings.Cut(name, "-")
	revision, _ := strconv.ParseUint(digits, 16, 64)
	return revision
}

// remove leaves the pointer, which must never move back.
func (r *remover) remove(ctx context.Context, name string) error {
	mark := handOverMarks(r.own) + name
	if _, err := r.store.Stat(ctx, mark); errors.Is(err, objects.ErrNotFound) { // a peer was quicker
		return nil
	}
	for _, key := range []string{manifestKey(r.own.key, name), payloadKey(r.own.key, name), mark} {
		if err := r.store.Delete(ctx, key); err != nil {
			return err
		}
	}
	return nil
}

// finish removes what nobody else would, if the node is the last one. It spares a hand-over that a new node may still
// be downloading, unless this node has restored it.
func (r *remover) finish() {
	if !r.JS.Conn().IsConnected() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), replyTimeout)
	defer cancel()

	restored := r.Source.lastFetched()
	if r.mayStand.Load() && r.list(ctx) != nil {
		return
	}
	maps.DeleteFunc(r.standing, func(name string, began time.Time) bool {
		return name != restored && time.Since(began) < handOverLife(r.exportBytes(), true)
	})
	if len(r.standing) == 0 {
		return
	}

	r.leave()
	if r.Source.hasPeer(ctx) || ctx.Err() != nil {
		return
	}
	for name := range r.standing {
		_ = r.remove(ctx, name) // or else the next node does
	}
}

// noteHandOver makes the node look for a hand-over to remove.
func (a *Artifacts) noteHandOver() {
	a.mayStand.Store(true)
	a.handedOver.Notify()
}
