package life

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/proof/life/record"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// removeMarkersEarly deletes a row while a reader is cut off. Sessions then leave more delete markers than the registry has room
// for, until a cleaner has removed the marker of that row. The reader calls Sync as soon as its links are back.
//
// No other event takes two nodes, so this one can't deadlock.
func removeMarkersEarly(ctx context.Context, w *world, c choice) error {
	w.registry.Lock()
	defer w.registry.Unlock()
	host := c.take(slices.DeleteFunc(w.owners(), func(n *node) bool { return n.quality != near }))
	defer host.mu.Unlock()
	reader := c.take(slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool { return n.role != record.Reader }))
	defer reader.mu.Unlock()
	guest := "guest-" + w.stamp()
	key := "tunnel." + guest + ".0"
	w.logf("delete %s, and have its marker removed while %s is cut off", key, reader.name())

	staying, leave := context.WithCancel(ctx)
	defer leave()
	go func() { _ = host.ask(staying, "/stay?process="+guest, new(bool)) }() // it ends with leave
	if err := reader.syncRegistry(ctx, key); err != nil {
		return err
	}
	err := w.withoutNATS(ctx, reader, natstest.Refusing, func() error {
		leave()
		return w.crowdOut(ctx, host, key)
	})
	if err != nil {
		return err
	}
	now := time.Now()
	w.records.Add(record.Record{Kind: record.MarkerRemoved, Node: reader.name(), Start: now, End: now, Wrote: []record.Row{{Key: key}}})
	return reader.syncRegistry(ctx, "")
}

// syncRegistry has the node call Sync until that succeeds. If key is not empty, the node must then also read that row.
func (n *node) syncRegistry(ctx context.Context, key string) error {
	return await(ctx, n.name()+" to sync the registry", func(ctx context.Context) error {
		var v record.View
		if err := n.ask(ctx, "/sync-registry", &v); err != nil {
			return err
		}
		if _, has := v.Row(key); key != "" && !has {
			return fmt.Errorf("it lacks %s", key)
		}
		return nil
	})
}

// crowdOut opens and closes tunnels until the registry has no message of the key.
func (w *world) crowdOut(ctx context.Context, host *node, key string) error {
	const mostSessions, rows = 100, 200
	for range mostSessions {
		// With this name a marker takes over 140 bytes.
		if _, err := visit(ctx, []*node{host}, "a-client-that-opens-tunnels-and-leaves-"+w.stamp(), rows); err != nil {
			return err
		}
		if w.registryLacks(ctx, key) {
			return nil
		}
	}
	return fmt.Errorf("the registry still has a message of %s after %d deletes", key, mostSessions*rows)
}

// registryLacks reports whether the registry is known to have no message of the key. It does not use a direct get, which a
// replica that is still empty could answer.
func (w *world) registryLacks(ctx context.Context, key string) bool {
	ctx, cancel := context.WithTimeout(ctx, lostRequest)
	defer cancel()
	stream, err := w.js.Stream(ctx, "KV_"+record.Tunnels)
	if err != nil {
		return false
	}
	info, err := stream.Info(ctx, jetstream.WithSubjectFilter("$KV."+record.Tunnels+"."+key))
	return err == nil && info.Cluster != nil && info.Cluster.Leader != "" && len(info.State.Subjects) == 0
}
