package natskv_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

// These tests run in virtual time.

var lostWrite = answer{subject: "$KV.b.k"}

func (s *split) createK(t *testing.T) (kv.Version, error) {
	return s.writer.Create(testkit.Context(t), "k", []byte("new"), kv.PutOptions{})
}

func TestAConditionalWriteSurvivesALostReply(t *testing.T) {
	for _, stored := range []bool{false, true} {
		lost := answer{subject: "$KV.b.k", forward: stored}
		run := func(name string, test func(*testing.T, *split)) {
			inSplit(t, fmt.Sprintf("%s, stored %v", name, stored), bothFollow, "", test)
		}
		run("create", func(t *testing.T, s *split) {
			s.proxy.then(lost)
			v, err := s.createK(t)
			s.wantStoredAt(t, v, err, "k", "new")
			s.wantHistory(t, "k", "new")
		})
		run("create after a delete", func(t *testing.T, s *split) {
			testkit.Value(s.writer.Delete(testkit.Context(t), "k", kv.DeleteOptions{}))
			s.proxy.then(lost)
			v, err := s.createK(t)
			s.wantStoredAt(t, v, err, "k", "new")
			s.wantHistory(t, "k", "", "new")
		})
		run("delete", func(t *testing.T, s *split) {
			at := kv.Revision(s.put(t, "k", "old"))
			s.proxy.then(lost)
			v, err := s.writer.Delete(testkit.Context(t), "k", kv.DeleteOptions{At: at})
			s.wantStoredAt(t, v, err, "k", "")
			s.wantHistory(t, "k", "old", "")
		})
		run("fenced update", func(t *testing.T, s *split) {
			ctx, at := testkit.Context(t), kv.Revision(s.put(t, "k", "old"))
			testkit.Value(s.bucket.InstallFence(ctx, "token"))
			fence := testkit.Value(s.bucket.FenceRecord(ctx)).Revision
			s.proxy.then(lost)
			v, err := s.writer.Update(ctx, "k", []byte("new"), at, kv.PutOptions{Fence: fence})
			s.wantStoredAt(t, v, err, "k", "new")
			s.wantHistory(t, "k", "old", "new")
		})
	}
}

func TestAWriteIsNotRepeatedAfterALostReply(t *testing.T) {
	wantOneAttempt := func(t *testing.T, s *split, err error) {
		t.Helper()
		wantOnlyUnknown(t, err)
		if got := s.proxy.count("$KV.b.k"); got != 1 {
			t.Errorf("the write was sent %d times, want once", got)
		}
	}
	inSplit(t, "a put", oneKilled, "", func(t *testing.T, s *split) {
		s.proxy.then(lostWrite)
		wantOneAttempt(t, s, s.putK(t))
	})
	inSplit(t, "to an old server", bothFollow, "2.12.0", func(t *testing.T, s *split) {
		s.proxy.then(lostWrite)
		_, err := s.createK(t)
		wantOneAttempt(t, s, err)
	})
	inSplit(t, "past a first fence", bothFollow, "", func(t *testing.T, s *split) {
		ctx := testkit.Context(t)
		s.proxy.then(answer{subject: "$KV.b.k", after: func() { testkit.Value(s.bucket.InstallFence(ctx, "token")) }})
		write := func(ctx context.Context, fence uint64) error {
			_, err := s.writer.Create(ctx, "k", []byte("new"), kv.PutOptions{Fence: fence})
			return err
		}
		wantOneAttempt(t, s, new(bucket.FencedWriter).Write(ctx, s.writer, write))
	})
	for name, edit := range map[string]func(*jetstream.StreamInfo){
		"to a re-created bucket": func(i *jetstream.StreamInfo) { i.Created = i.Created.Add(time.Second) },
		"to a rewound bucket":    func(i *jetstream.StreamInfo) { i.State.LastSeq = 0 },
	} {
		inSplit(t, name, bothFollow, "", func(t *testing.T, s *split) {
			other := editedInfo(t, s.rig, func(i *jetstream.StreamInfo) {
				i.Config.Replicas, i.Cluster = 3, nil
				edit(i)
			})
			s.proxy.then(append(slices.Repeat([]answer{other}, 20), lostWrite)...)
			_, err := s.createK(t)
			wantOneAttempt(t, s, err)
		})
	}
	inSplit(t, "after a delete that may have followed it", bothFollow, "", func(t *testing.T, s *split) {
		s.proxy.then(answer{subject: "$KV.b.k", after: func() {
			testkit.Value(s.bucket.Delete(testkit.Context(t), "k", kv.DeleteOptions{}))
		}})
		_, err := s.createK(t)
		wantOnlyUnknown(t, err)
		s.wantHistory(t, "k", "")
	})
}

func TestWritesWaitOnceTheLeaderIsKnownToBeGone(t *testing.T) {
	inSplit(t, "without no responders", bothFollow, "", func(t *testing.T, s *split) {
		put := func() error {
			_, err := s.writer.Put(testkit.Within(t, time.Second), "k", []byte("lost"), kv.PutOptions{})
			return err
		}
		s.proxy.then(append(slices.Repeat([]answer{{subject: "STREAM.INFO"}}, 4), lostWrite)...)
		wantOnlyUnknown(t, put())
		wantErr(t, put(), kv.ErrNotWritten)
		wantErr(t, s.putK(t), nil)
		s.wantHistory(t, "k", "new")

		before := s.proxy.count("")
		wantErr(t, s.putK(t), nil)
		if got := s.proxy.count("") - before; got != 1 {
			t.Errorf("a put after the election took %d requests, want 1", got)
		}
	})
}
