package life

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/proof/life/judge"
	"github.com/typedfold/fold/internal/proof/life/record"
)

// sideProblem is how fold top shows a side bucket that needs an operator.
const sideProblem = "FoldSideFailing: settings"

// changeReplicas gives the bucket of the owned rows and its side buckets one replica. A plain client then gives the bucket
// three again. The nodes may not update streams, so they must report the side buckets, and the owner's command must mend them.
func changeReplicas(ctx context.Context, w *world, _ choice) error {
	w.cluster.Lock()
	defer w.cluster.Unlock()
	w.logf("give %s one replica, and then three", record.Tunnels)
	return w.during(record.Record{Kind: record.ServerFault}, func() error {
		if err := w.fixBucket(ctx, 1, "--replicas", "1"); err != nil {
			return err
		}
		if err := await(ctx, "three replicas", w.scaleUp); err != nil {
			return err
		}
		if err := await(ctx, "fold top", w.showsSideProblem); err != nil {
			return err
		}
		return errors.Join(w.fixBucket(ctx, serverCount), w.awaitWhole(ctx, tunnelsAndSides))
	})
}

var tunnelsAndSides = []string{record.Tunnels, record.Tunnels + "-fleet", record.Tunnels + "-owners"}

// fixBucket runs fold bucket check --fix until it passes. All streams must then have the replicas.
func (w *world) fixBucket(ctx context.Context, replicas int, flags ...string) error {
	err := await(ctx, "fold bucket check to pass", func(ctx context.Context) error {
		out, err := w.fold(ctx, owner, append([]string{"bucket", "check", record.Tunnels, "--fix", "--json"}, flags...)...)
		if onlyTooSmall(out) {
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	return await(ctx, "the side buckets' replicas", func(ctx context.Context) error {
		for _, bucket := range tunnelsAndSides {
			cluster, err := w.clusterOf(ctx, bucket)
			if err != nil {
				return err
			}
			if got := len(cluster.Replicas) + 1; got != replicas {
				return fmt.Errorf("bucket %s has %d replicas, want %d", bucket, got, replicas)
			}
		}
		return nil
	})
}

// onlyTooSmall reports whether the one problem in a report of fold bucket check is the size. removeMarkersEarly causes that.
func onlyTooSmall(out []byte) bool {
	type finding struct{ Level, Topic string }
	var report struct{ Findings []finding }
	if json.Unmarshal(out, &report) != nil {
		return false
	}
	open := slices.DeleteFunc(report.Findings, func(f finding) bool { return f.Level == "note" || f.Level == "fixed" })
	return slices.Equal(open, []finding{{Level: "problem", Topic: "size"}})
}

func (w *world) scaleUp(ctx context.Context) error {
	stream, err := w.js.Stream(ctx, "KV_"+record.Tunnels)
	if err != nil {
		return err
	}
	config := stream.CachedInfo().Config
	config.Replicas = serverCount
	_, err = w.js.UpdateStream(ctx, config)
	return err
}

func (w *world) showsSideProblem(ctx context.Context) error {
	members, err := w.top(ctx, record.Tunnels)
	if err == nil && !slices.ContainsFunc(members, func(m judge.Member) bool { return slices.Contains(m.Problems, sideProblem) }) {
		return errors.New("no node reports the side buckets")
	}
	return err
}
