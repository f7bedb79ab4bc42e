package repairs

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// wantChanged checks that a node stops with a hint because its log was replaced, and still serves its rows.
func wantChanged(t *testing.T, tb *rig.Tables, was runtime.Digest, reasons ...error) {
	t.Helper()
	rig.WaitEnded(t, tb)
	err := tb.Fold.Err()
	var changed *runtime.LogChangedError
	if !errors.As(err, &changed) || changed.Hint() == "" {
		t.Fatalf("stopped with %v", err)
	}
	matches := false
	for _, reason := range reasons {
		matches = matches || errors.Is(err, reason)
	}
	var refused *runtime.RefusedError
	if !matches || !errors.As(err, &refused) || !strings.Contains(refused.Hint(), "fold adopt-log") {
		t.Errorf("stopped with %v", err)
	}
	if rig.DigestOf(t, tb) != was {
		t.Error("the fold was changed")
	}
}

// adopt starts the node with AdoptNewLog, and checks that it ends equal to the new log, and exports from it.
func adopt(t *testing.T, l *rig.Live, name string) *runtime.RepairReport {
	t.Helper()
	o := auditSoon
	o.AdoptNewLog = true
	tb := l.Node(t, name, rig.StartOptions{Fold: runtime.Options{Repair: o}})
	tb.Hydrated(t)
	l.CaughtUp(t, tb)
	l.WantTruth(t, tb)
	st := awaitPendingAudit(t, tb, "")
	if st.Repair == nil || st.Repair.Plan != "adopt" {
		t.Fatalf("repair %+v", st.Repair)
	}
	rig.WaitApplied(t, tb, runtime.Seq(l.Put(t, "later", "1")))
	rig.WantRoute(t, tb, "t", "later", "1")
	l.WantExport(t, tb)
	tb.Close(t)

	tb = l.Node(t, name, rig.StartOptions{}) // and it stays there
	tb.Hydrated(t)
	if r := tb.Fold.Status().Repair; r != nil {
		t.Errorf("repaired again: %+v", r)
	}
	l.WantTruth(t, tb)
	tb.Close(t)
	return st.Repair
}

// braked reports whether a repair's mass-delete brake asked for a second listing.
func braked(r *runtime.RepairReport) bool {
	for _, d := range r.Decisions {
		if d.Kernel == "needs_second_listing" && d.Answer == "true" {
			return true
		}
	}
	return false
}

// fillOld writes keys, lets the node fold them, and returns its rows.
func fillOld(t *testing.T, l *rig.Live, n int) runtime.Digest {
	t.Helper()
	for i := range n {
		l.Put(t, fmt.Sprint(i), "old")
	}
	was, cursor := l.Visit(t, "node", rig.StartOptions{})
	if cursor.Revision() != l.Info(t).Last {
		t.Fatalf("cursor %v", cursor)
	}
	return was
}

func TestLiveBucketRecreated(t *testing.T) {
	t.Parallel()
	const old = 30
	for name, n := range map[string]int{"empty": 0, "nearly empty": 1, "fewer messages": old / 2, "as many messages": old, "more messages": 2 * old} {
		t.Run(name, func(t *testing.T) {
			rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
				l := rig.NewLive(t, b, natskv.BucketConfig{})
				was := fillOld(t, l, old)
				if err := l.JS.DeleteKeyValue(testkit.Context(t), "test"); err != nil {
					t.Fatal(err)
				}
				l.Bucket = rig.OpenBucket(t, l.JS, l.Config)
				for i := range n {
					l.Put(t, fmt.Sprint(i), "new")
				}
				tb := l.Node(t, "node", rig.StartOptions{})
				wantChanged(t, tb, was, runtime.ErrLogReplaced)
				rig.WantRoute(t, tb, "t", "29", "old")
				tb.Close(t)
				r := adopt(t, l, "node")
				if gone := old - min(n, old); r.Deleted != uint64(gone) || braked(r) != (gone > 10) {
					t.Errorf("%d keys were deleted, and a second listing was asked for: %v", r.Deleted, braked(r))
				}
			})
		})
	}
}

// TestLiveBucketRecreatedUnderALiveNode: the node detects it as soon as its watch ends.
func TestLiveBucketRecreatedUnderALiveNode(t *testing.T) {
	t.Parallel()
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		l := rig.NewLive(t, b, natskv.BucketConfig{})
		l.Put(t, "a", "old")
		l.Put(t, "b", "old")
		tb := l.Node(t, "node", rig.StartOptions{})
		tb.Hydrated(t)
		was := rig.DigestOf(t, tb)
		if err := l.JS.DeleteKeyValue(testkit.Context(t), "test"); err != nil {
			t.Fatal(err)
		}
		l.Bucket = rig.OpenBucket(t, l.JS, l.Config)
		for range 3 {
			l.Put(t, "a", "new")
		}
		wantChanged(t, tb, was, runtime.ErrLogReplaced)
		tb.Close(t)
		adopt(t, l, "node")
	})
}

// TestLiveStreamRestoredFromASnapshot: the server's own backup of the stream, from before the node's cursor, is restored.
func TestLiveStreamRestoredFromASnapshot(t *testing.T) {
	t.Parallel()
	for name, more := range map[string]int{"fewer messages": 1, "more messages": 20} {
		t.Run(name, func(t *testing.T) {
			rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
				l := rig.NewLive(t, b, natskv.BucketConfig{})
				for i := range 5 {
					l.Put(t, fmt.Sprint(i), "old")
				}
				saved := backup(t, l)
				was := fillOld(t, l, 12)
				if err := l.JS.DeleteKeyValue(testkit.Context(t), "test"); err != nil {
					t.Fatal(err)
				}
				saved.restore(t, l.JS.Conn())
				l.Reconnect(t)
				if info := l.Info(t); info.Last != 5 {
					t.Fatalf("log %+v", info)
				}
				for i := range more {
					l.Put(t, fmt.Sprint("new", i), "new")
				}
				tb := l.Node(t, "node", rig.StartOptions{})
				wantChanged(t, tb, was, runtime.ErrLogReplaced, runtime.ErrLogRewound)
				tb.Close(t)
				adopt(t, l, "node")
			})
		})
	}
}

// streamBackup is a stream as the server saved it.
type streamBackup struct {
	Config json.RawMessage `json:"config"`
	State  json.RawMessage `json:"state"`
	data   bytes.Buffer
}

type apiAnswer struct {
	Error   *struct{ Description string } `json:"error"`
	Deliver string                        `json:"deliver_subject"`
}

func (a *apiAnswer) ok(t *testing.T, data []byte) {
	t.Helper()
	if err := json.Unmarshal(data, a); err != nil || a.Error != nil {
		t.Fatalf("%s: %v", data, err)
	}
}

func backup(t *testing.T, l *rig.Live) *streamBackup {
	t.Helper()
	ctx, nc := testkit.Context(t), l.JS.Conn()
	inbox := nc.NewInbox()
	sub, err := nc.SubscribeSync(inbox)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = sub.Unsubscribe() }()
	answer, err := nc.RequestWithContext(ctx, "$JS.API.STREAM.SNAPSHOT.KV_test", fmt.Appendf(nil, `{"deliver_subject":%q,"no_consumers":true}`, inbox))
	if err != nil {
		t.Fatal(err)
	}
	new(apiAnswer).ok(t, answer.Data)
	b := &streamBackup{}
	if err := json.Unmarshal(answer.Data, b); err != nil {
		t.Fatal(err)
	}
	for {
		msg, err := sub.NextMsgWithContext(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if len(msg.Data) == 0 {
			return b
		}
		b.data.Write(msg.Data)
		if msg.Reply != "" {
			if err := msg.Respond(nil); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func (b *streamBackup) restore(t *testing.T, nc *nats.Conn) {
	t.Helper()
	ctx := testkit.Context(t)
	request := func(subject string, data []byte) []byte {
		t.Helper()
		msg, err := nc.RequestWithContext(ctx, subject, data)
		if err != nil {
			t.Fatal(err)
		}
		return msg.Data
	}
	head, err := json.Marshal(b)
	if err != nil {
		t.Fatal(err)
	}
	var begun apiAnswer
	begun.ok(t, request("$JS.API.STREAM.RESTORE.KV_test", head))
	for b.data.Len() > 0 {
		request(begun.Deliver, b.data.Next(64<<10))
	}
	new(apiAnswer).ok(t, request(begun.Deliver, nil))
}

// lose rewinds the server to the copy of its files, like a power cut before a sync.
func lose(t *testing.T, l *rig.Live, saved string) {
	t.Helper()
	created, last := l.Info(t).Created, l.Info(t).Last
	l.Server.Stop()
	if err := errors.Join(os.RemoveAll(l.ServerDir), os.CopyFS(l.ServerDir, os.DirFS(saved)), l.Server.Restart()); err != nil {
		t.Fatal(err)
	}
	l.Reconnect(t)
	if info := l.Info(t); !info.Created.Equal(created) || info.Last >= last {
		t.Fatalf("log %+v, was created at %v and ended at %d", info, created, last)
	}
}

// save copies the server's files.
func save(t *testing.T, l *rig.Live) string {
	t.Helper()
	saved := filepath.Join(t.TempDir(), "saved")
	l.Server.Stop()
	if err := errors.Join(os.CopyFS(saved, os.DirFS(l.ServerDir)), l.Server.Restart()); err != nil {
		t.Fatal(err)
	}
	l.Reconnect(t)
	return saved
}

// TestLiveAcknowledgedTailLost: the log lost its end and got new writes. The message that the node applied last is no longer at
// its revision.
func TestLiveAcknowledgedTailLost(t *testing.T) {
	t.Parallel()
	const lost = 6
	for name, n := range map[string]int{"fewer": 2, "as many": lost, "more": 2 * lost} {
		t.Run(name, func(t *testing.T) {
			rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
				l := rig.NewLive(t, b, natskv.BucketConfig{})
				for i := range 5 {
					l.Put(t, fmt.Sprint(i), "old")
				}
				saved := save(t, l)
				for i := range lost {
					l.Put(t, fmt.Sprint("lost", i), "lost")
				}
				was, _ := l.Visit(t, "node", rig.StartOptions{})
				lose(t, l, saved)
				for i := range n {
					l.Put(t, fmt.Sprint("new", i), "new")
				}
				tb := l.Node(t, "node", rig.StartOptions{})
				wantChanged(t, tb, was, runtime.ErrLogRewound)
				tb.Close(t)
				adopt(t, l, "node")
			})
		})
	}
}

// TestLiveLostTailThatLeftNoTrace: every message that the node could look up was superseded, so the log looks unchanged. The node
// resumes with a pending audit, which finds a value that the log has lost.
func TestLiveLostTailThatLeftNoTrace(t *testing.T) {
	t.Parallel()
	for name, n := range map[string]int{"as many": 4, "more": 9} {
		t.Run(name, func(t *testing.T) {
			rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
				l := rig.NewLive(t, b, natskv.BucketConfig{})
				l.Put(t, "long-lived", "1")
				l.Put(t, "lost", "1")
				l.Put(t, "hot", "1")
				saved := save(t, l)
				l.Put(t, "lost", "2")
				l.Put(t, "hot", "2")
				l.Put(t, "hot", "3")
				_, cursor := l.Visit(t, "node", rig.StartOptions{})
				lose(t, l, saved)
				for i := range n {
					l.Put(t, "hot", fmt.Sprint("new", i))
				}
				if info := l.Info(t); info.Last <= cursor.Revision() || info.First != 1 {
					t.Fatalf("cursor %v, log %+v", cursor, info)
				}
				tb := l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: auditNever}})
				tb.Hydrated(t)
				l.CaughtUp(t, tb)
				if st := tb.Fold.Status(); !strings.HasPrefix(st.Owed, "identity") {
					t.Fatalf("status %+v", st)
				}
				was := rig.DigestOf(t, tb)
				tb.Close(t)

				tb = l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: auditSoon}})
				wantChanged(t, tb, was, runtime.ErrLogRewound)
				rig.WantRoute(t, tb, "t", "lost", "2")
				tb.Close(t)
				adopt := auditSoon
				adopt.AdoptNewLog = true
				tb = l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: adopt}})
				tb.Hydrated(t)
				repaired(t, tb, "adopt")
				rig.WaitApplied(t, tb, runtime.Seq(l.Put(t, "later", "1"))) // with all that was listed before it
				rig.WantRoute(t, tb, "t", "lost", "1")
				l.WantTruth(t, tb)
				awaitPendingAudit(t, tb, "")
				l.WantExport(t, tb)
			})
		})
	}
}

// repaired waits until the node has done such a repair.
func repaired(t *testing.T, tb *rig.Tables, plan string) {
	t.Helper()
	awaitStatus(t, tb, "the repair "+plan, func(st runtime.Status) bool { return st.Repair != nil && st.Repair.Plan == plan })
}
