package life

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/typedfold/fold/internal/proof/life/record"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func (w *world) owners() []*node {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool { return n.role == record.Reader })
}

// visit has one of the nodes open a session, put rows in the name of a process, and close the session. It returns that
// session's ID.
func visit(ctx context.Context, nodes []*node, process string, rows int) (id string, err error) {
	tries := 0
	err = await(ctx, "a session to come and go", func(ctx context.Context) error {
		tries++
		return nodes[tries%len(nodes)].ask(ctx, fmt.Sprintf("/visit?process=%s&rows=%d", process, rows), &id)
	})
	return id, err
}

// startAndStopATwin has another process write an owner's rows, and delete them as it stops. Then a write of that process
// arrives late. The owner must get its row back both times.
func startAndStopATwin(ctx context.Context, w *world, c choice) error {
	n := c.take(w.owners())
	defer n.mu.Unlock()
	w.logf("start and stop a twin of %s, and store one of its writes late", n.process.name)
	others := slices.DeleteFunc(w.owners(), func(other *node) bool { return other == n })
	twin, err := visit(ctx, others, n.process.name, record.RowsPerOwner)
	if err != nil {
		return err
	}
	row := fmt.Sprintf("$KV.%s.tunnel.%s.0", record.Tunnels, n.process.name)
	if err := w.awaitOtherOwner(ctx, row, twin); err != nil {
		return err
	}
	err = await(ctx, "the late write", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, lostRequest)
		defer cancel()
		_, err := w.js.Publish(ctx, row, fmt.Appendf(nil, `{"session":%q}`, twin))
		return err
	})
	if err != nil {
		return err
	}
	return w.awaitOtherOwner(ctx, row, twin)
}

// awaitOtherOwner waits until the row at a subject exists, and does not belong to the closed session.
func (w *world) awaitOtherOwner(ctx context.Context, subject, closed string) error {
	return await(ctx, "the return of "+subject, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, lostRequest)
		defer cancel()
		stream, err := w.js.Stream(ctx, "KV_"+record.Tunnels)
		if err != nil {
			return err
		}
		msg, err := stream.GetLastMsgForSubject(ctx, subject)
		if err != nil {
			return err
		}
		var row struct{ Session string }
		if json.Unmarshal(msg.Data, &row) != nil || row.Session == closed {
			return fmt.Errorf("its value is %q", msg.Data)
		}
		return nil
	})
}

// cutTheNameOff silences the links of the node that has the name, for long enough that another can get it.
func cutTheNameOff(ctx context.Context, w *world, c choice) error {
	n, err := w.nodeThat(ctx, "/has-name")
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	length := record.SessionTTL + c.length
	w.logf("cut %s, which has the name, off for %v", n.name(), length)
	return w.withoutNATS(ctx, n, natstest.Silent, func() error { return sleep(ctx, length) })
}

// pauseFollower pauses a server that does not lead the heartbeats, for longer than a session's TTL.
func pauseFollower(ctx context.Context, w *world, c choice) error {
	w.cluster.Lock()
	defer w.cluster.Unlock()
	leader, err := w.leaderOf(ctx, record.Tunnels+"-owners")
	if err != nil {
		return err
	}
	followers := slices.DeleteFunc(slices.Clone(w.servers), func(s *server) bool { return s == leader })
	s, length := followers[c.pick%len(followers)], record.SessionTTL+c.length
	w.logf("pause the follower %s for %v", s.name, length)
	return w.during(record.Record{Kind: record.ServerFault}, func() error {
		return errors.Join(s.process.pauseFor(ctx, length), w.awaitWhole(ctx, record.Buckets))
	})
}
