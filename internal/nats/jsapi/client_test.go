package jsapi

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

func TestClientRepeatsOnlyUnansweredReads(t *testing.T) {
	js, err := jetstream.New(new(nats.Conn))
	if err != nil {
		t.Fatal(err)
	}

	const read = "STREAM.INFO.S"
	silence := context.DeadlineExceeded
	noLeader := &jetstream.APIError{ErrorCode: codeClusterUnavailable}

	for name, c := range map[string]struct {
		subject string
		tries   int
		failure error
		want    int
	}{
		"silence":           {read, CommandTries, silence, 4},
		"no leader":         {"STREAM.MSG.GET.S", CommandTries, noLeader, CommandTries},
		"no connection":     {"INFO", CommandTries, nats.ErrDisconnected, CommandTries},
		"a node's read":     {read, 0, silence, 1},
		"a purge":           {"STREAM.PURGE.S", CommandTries, silence, 1},
		"an update":         {"STREAM.UPDATE.S", CommandTries, noLeader, 1},
		"no permission":     {read, CommandTries, nats.ErrPermissionViolation, 1},
		"no JetStream":      {read, CommandTries, nats.ErrNoResponders, 1},
		"none in account":   {read, CommandTries, jetstream.ErrJetStreamNotEnabledForAccount, 1},
		"an unknown stream": {read, CommandTries, jetstream.ErrStreamNotFound, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			sent := 0
			send := func(ctx context.Context, _ *nats.Conn, _ *nats.Msg) (*nats.Msg, error) {
				sent++
				if c.failure == silence {
					<-ctx.Done()
				}
				return nil, c.failure
			}

			client := Client{JS: js, Send: send, Tries: c.tries, GaveUp: new(atomic.Bool)}
			err := client.Request(t.Context(), c.subject, nil, nil)
			if sent != c.want || !errors.Is(err, c.failure) {
				t.Errorf("%s: got %d requests and %v, want %d and %v", name, sent, err, c.want, c.failure)
			}

			sent = 0
			_ = client.Request(t.Context(), c.subject, nil, nil)
			if sent != 1 {
				t.Errorf("%s: got %d requests after the client gave up, want 1", name, sent)
			}
		})
	}
}
