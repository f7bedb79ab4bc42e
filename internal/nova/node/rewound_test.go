package node

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/reader"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestReadNoticesAnotherFrame changes the log while a read handles record 1. Its frames are written by hand, so that records
// can have the same time, as they do while the leader's clock is behind the stream.
func TestReadNoticesAnotherFrame(t *testing.T) {
	for name, c := range map[string]struct {
		rewinds bool
		states  []frame.State // of the frames that are written then
	}{
		"rewritten with the same time": {true, []frame.State{{Next: 1, Timestamp: 5}, {Next: 2, Timestamp: 5}}},
		"after another record":         {false, []frame.State{{Next: 2, Timestamp: 4}}},
		"numbers given again":          {false, []frame.State{{Next: 1, Timestamp: 5}}},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, dir, synced := testkit.Context(t), t.TempDir(), t.TempDir()
			s := natstest.New(t, natstest.Options{StoreDir: dir})
			nc, err := s.Connect(nats.ReconnectWait(10*time.Millisecond), nats.MaxReconnects(-1))
			testkit.Must(t, err)
			defer nc.Close()
			js, err := jetstream.New(nc)
			testkit.Must(t, err)
			l, err := jslog.NewClient(nc, js, time.Minute).Create(ctx, addr, jslog.Config{})
			testkit.Must(t, err)
			write := func(state frame.State) {
				nc, err := s.Connect()
				testkit.Must(t, err)
				defer nc.Close()
				f := frame.Frame{State: state, Batches: []frame.Batch{{Records: []nova.Record{{Timestamp: 5}}}}}
				_, err = nc.RequestWithContext(ctx, "nova."+addr.Namespace+"."+addr.Stream+".r", frame.Append(nil, &f))
				testkit.Must(t, err)
			}
			write(frame.State{})
			s.Stop()
			testkit.Must(t, errors.Join(os.CopyFS(synced, os.DirFS(dir)), s.Restart()))
			write(frame.State{Next: 1, Timestamp: 5})
			next, err := reader.Read(ctx, l, reader.Start{}, 3, true, reader.Each(func(rs reader.Records) error {
				if rs.First != 1 || len(rs.Records) == 0 {
					return nil
				}
				if c.rewinds {
					s.Stop()
					testkit.Must(t, errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(synced)), s.Restart()))
				}
				for _, state := range c.states {
					write(state)
				}
				return nil
			}))
			if nova.As(err, nova.CodeHistoryChanged) == nil || next.SeqNum != 2 {
				t.Errorf("the read ended at %d: %v", next.SeqNum, err)
			}
		})
	}
}
