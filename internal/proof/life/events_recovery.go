package life

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/proof/life/judge"
	"github.com/typedfold/fold/internal/proof/life/record"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// These events make nodes ill, and then remove only the cause. They share a lane, since Close returns an error while a hook
// fails. Those whose cure needs NATS hold the cluster.

// breakTheHooks writes a row on which every node's Apply fails, and corrects it once fold top has named its key.
func breakTheHooks(ctx context.Context, w *world, c choice) error {
	w.cluster.Lock()
	defer w.cluster.Unlock()
	w.logf("write a row that breaks Apply, and correct it")
	return w.during(record.Record{Kind: record.BadRow}, func() error {
		if err := w.insist(ctx, record.Row{Key: record.FragileKey, Stamp: record.BreaksApply}); err != nil {
			return err
		}
		if err := w.awaitFailingHooks(ctx, true); err != nil {
			return err
		}
		if err := w.insist(ctx, record.Row{Key: record.FragileKey, Deleted: c.pick%2 == 0}); err != nil {
			return err
		}
		return w.awaitFailingHooks(ctx, false)
	})
}

// awaitFailingHooks waits until fold top shows a node whose hook fails on record.FragileKey, or until it shows none.
func (w *world) awaitFailingHooks(ctx context.Context, want bool) error {
	return await(ctx, "fold top", func(ctx context.Context) error {
		members, err := w.top(ctx, record.Edge)
		if err != nil {
			return err
		}
		named := slices.ContainsFunc(members, func(m judge.Member) bool { return slices.Contains(m.FailingKeys, record.FragileKey) })
		if named != want {
			return fmt.Errorf("it names the bad row: %t, want %t", named, want)
		}
		return nil
	})
}

// crashOnAStoredRow starts the next release, whose Load fails on a row that the node has stored. Once that row is corrected, the
// same release must start. It is then rolled back, and the journal must have what was written in its time.
func crashOnAStoredRow(ctx context.Context, w *world, c choice) error {
	w.cluster.Lock()
	defer w.cluster.Unlock()
	n := c.take(w.nodesOnDisk())
	defer n.mu.Unlock()
	w.logf("upgrade %s to a release that crashes on a stored row, correct the row, and roll back", n.name())
	if err := w.storeAndStop(ctx, n, record.BreaksLoad); err != nil {
		return err
	}
	n.nextRelease = true
	if err := w.startToCrash(ctx, n); err != nil {
		return err
	}
	if err := w.insist(ctx, record.Row{Key: record.FragileKey}); err != nil {
		return err
	}
	if err := w.startNode(ctx, n); err != nil {
		return err
	}
	stamp := w.stamp()
	if err := w.storeAndStop(ctx, n, stamp); err != nil {
		return err
	}
	n.nextRelease = false
	if err := w.startNode(ctx, n); err != nil {
		return err
	}
	changes, err := w.fold(ctx, "", "log", "--show-secrets", w.edgeStore(n), record.FragileKey)
	if err == nil && !strings.Contains(string(changes), stamp) {
		err = fmt.Errorf("after the rollback, the journal of %s lacks the value %s:\n%s", n.name(), stamp, changes)
	}
	return err
}

// storeAndStop gives record.FragileKey a stamp, and stops the node once it has that.
func (w *world) storeAndStop(ctx context.Context, n *node, stamp string) error {
	if err := w.insist(ctx, record.Row{Key: record.FragileKey, Stamp: stamp}); err != nil {
		return err
	}
	err := await(ctx, n.name()+" to sync", func(ctx context.Context) error { return n.ask(ctx, "/sync", new(bool)) })
	return errors.Join(err, n.stop(ctx))
}

// startToCrash starts a process that must end by itself, and name record.FragileKey.
func (w *world) startToCrash(ctx context.Context, n *node) error {
	if err := w.spawnNode(n, func(error) {}); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	select {
	case <-n.process.Exited():
	case <-ctx.Done():
		return fmt.Errorf("wait for %s to crash: %w", n.process.name, ctx.Err())
	}
	log, err := os.ReadFile(w.logOf(n.process.name))
	if err == nil && !strings.Contains(string(log), record.FragileKey) {
		err = fmt.Errorf("%s has ended without naming the bad row", n.process.name)
	}
	return err
}

func (w *world) edgeStore(n *node) string {
	return filepath.Join(w.dir, dataDir, n.name(), record.Edge)
}

// damageAStore kills a node, empties the manifest of a store, and starts the node again.
func damageAStore(ctx context.Context, w *world, c choice) error {
	w.cluster.Lock()
	defer w.cluster.Unlock()
	n := c.take(w.nodesOnDisk())
	defer n.mu.Unlock()
	w.logf("kill %s, and damage its store", n.name())
	n.kill()
	err := w.during(record.Record{Kind: record.Damage, Node: n.name()}, func() error {
		result := errors.New("the store has no manifest")
		err := filepath.WalkDir(w.edgeStore(n), func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !strings.HasPrefix(entry.Name(), "MANIFEST-") {
				return err
			}
			result = nil
			return os.Truncate(path, 0)
		})
		return errors.Join(err, result)
	})
	if err != nil {
		return err
	}
	return w.startNode(ctx, n)
}

// loseTheRegistry replaces the bucket of the owned rows with an empty one. Nobody gives a permit.
func loseTheRegistry(ctx context.Context, w *world, _ choice) error {
	w.cluster.Lock()
	defer w.cluster.Unlock()
	w.registry.Lock()
	defer w.registry.Unlock()
	defer w.registryWatcher.restart()
	w.logf("delete the bucket %s, and create it again", record.Tunnels)
	return w.during(record.Record{Kind: record.RegistryLost}, func() error {
		return await(ctx, "a new "+record.Tunnels, func(ctx context.Context) error {
			if err := w.js.DeleteStream(ctx, "KV_"+record.Tunnels); err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
				return err
			}
			return w.createBucket(ctx, record.Tunnels)
		})
	})
}

// overlapWithoutNATS starts a process beside the running one while the servers do not answer, and then stops the old one.
func overlapWithoutNATS(ctx context.Context, w *world, c choice) error {
	n := c.take(w.nodesOnDisk())
	defer n.mu.Unlock()
	if err := n.awaitRegistry(ctx); err != nil {
		return err
	}
	w.logf("start a second process of %s while NATS is silent, and stop the first", n.name())
	return w.withoutNATS(ctx, n, natstest.Refusing, func() error {
		old := n.process
		defer old.Kill()
		var last record.View
		if err := n.awaitView(ctx, "report the outage", func(v record.View) bool { last = v; return !v.WatchUp }); err != nil {
			return err
		}
		n.setLinks(natstest.Silent)
		if err := w.startNode(ctx, n); err != nil {
			return err
		}
		if n.whenReady.Cursor < last.Cursor {
			return fmt.Errorf("%s is ready at cursor %d, and %s had %d", n.process.name, n.whenReady.Cursor, old.name, last.Cursor)
		}
		return old.stop(ctx)
	})
}

// sendAnError has a node's server send an -ERR at which nats.go closes a connection for good.
func sendAnError(ctx context.Context, w *world, c choice) error {
	n := c.take(w.nodes)
	defer n.mu.Unlock()
	w.logf("send %s an -ERR", n.name())
	for _, l := range n.links {
		l.ErrorDue.Store(true)
		defer l.ErrorDue.Store(false)
	}
	return await(ctx, n.name()+" to get the error, and to sync after it", func(ctx context.Context) error {
		if !slices.ContainsFunc(n.links, func(l *natstest.Relay) bool { return !l.ErrorDue.Load() }) {
			return errors.New("no link has sent it")
		}
		return n.ask(ctx, "/sync", new(bool))
	})
}
