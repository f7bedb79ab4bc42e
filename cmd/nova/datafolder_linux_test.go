package main

import (
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/usertest"
)

func TestTheDataFolderPassesBetweenUsers(t *testing.T) {
	volume := usertest.Volume(t)
	dir := filepath.Join(volume, "data")
	var written uint64
	serve := func() error {
		e, err := startEmbedded(dir, "", false, time.Minute, slog.New(slog.DiscardHandler))
		if err != nil {
			return err
		}
		nc := testkit.Value(nats.Connect("", nats.InProcessServer(e)))
		js, ctx := testkit.Value(jetstream.New(nc)), testkit.Context(t)
		testkit.Value(js.CreateStream(ctx, jetstream.StreamConfig{Name: "a"}))
		written++
		if ack := testkit.Value(js.Publish(ctx, "a", nil)); ack.Sequence != written {
			t.Errorf("message %d has the number %d", written, ack.Sequence)
		}
		nc.Close()
		return e.close()
	}
	for range 2 { // on a new folder, and on that of its owner
		testkit.Must(t, serve())
		usertest.CheckOneOwner(t, volume)
	}
	for _, name := range []string{".", lockName, "jetstream/$G/streams/a", "jetstream/$G/streams/a/msgs/1.blk"} {
		usertest.CheckDenied(t, filepath.Join(dir, name), serve)
	}
	t.Run("through the group", func(t *testing.T) {
		usertest.NeedRoot(t)
		usertest.Mount(t, volume)
		usertest.As(t, usertest.Second, func() { testkit.Must(t, serve()) })
	})
}
