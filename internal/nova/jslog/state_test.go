package jslog

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// LastSeq returns the sequence of the log's last message of any kind.
func (l *Log) LastSeq(ctx context.Context) (uint64, error) {
	now, err := l.lookUp(ctx, l.name)
	if err != nil {
		return 0, fmt.Errorf("state of %s: %w", l.addr, err)
	}
	return now.CachedInfo().State.LastSeq, nil
}

// TestPurgeOfARecreatedLog: a purge that was computed for one stream removes nothing from a stream that was re-created under its
// name.
func TestPurgeOfARecreatedLog(t *testing.T) {
	nc := connect(t, natstest.New(t).Connect)
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	a := nova.Addr{Namespace: "demo", Stream: "events"}
	old, err := NewClient(nc, js, 0).Create(t.Context(), a, Config{})
	if err != nil {
		t.Fatal(err)
	}
	if err := old.Delete(t.Context(), a); err != nil {
		t.Fatal(err)
	}
	log, err := NewClient(nc, js, 0).Create(t.Context(), a, Config{})
	if err != nil {
		t.Fatal(err)
	}
	last, err := log.Last(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := old.purge(t.Context(), last.Seq+1); !errors.Is(err, ErrNotFound) {
		t.Errorf("a purge of the stream that is gone: %v", err)
	}
	if still, err := log.Last(t.Context()); err != nil || still.Seq != last.Seq {
		t.Errorf("the newest frame was at %d, and is at %d, %v", last.Seq, still.Seq, err)
	}
}
