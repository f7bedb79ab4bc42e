package natstest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
)

// Backup is what nats stream backup saves.
type Backup struct {
	Config json.RawMessage `json:"config"`
	State  json.RawMessage `json:"state"`

	stream string
	data   bytes.Buffer
}

// BackUp returns a backup of a stream that fits in one message, without its consumers.
func BackUp(tb testing.TB, nc *nats.Conn, stream string) *Backup {
	tb.Helper()
	chunks := testkit.Value(nc.SubscribeSync(nats.NewInbox()))
	defer func() { testkit.Must(tb, chunks.Unsubscribe()) }()

	b := &Backup{stream: stream}
	request := fmt.Appendf(nil, `{"deliver_subject":%q,"no_consumers":true}`, chunks.Subject)
	ask(tb, nc, "$JS.API.STREAM.SNAPSHOT."+stream, request, b)
	for {
		chunk := testkit.Value(chunks.NextMsg(testkit.Patience))
		if len(chunk.Data) == 0 {
			return b
		}

		b.data.Write(chunk.Data)
		if chunk.Reply != "" {
			testkit.Must(tb, chunk.Respond(nil))
		}
	}
}

// Restore creates the stream again, which must not exist.
func (b *Backup) Restore(tb testing.TB, nc *nats.Conn) {
	tb.Helper()
	var begun struct {
		Subject string `json:"deliver_subject"`
	}
	ask(tb, nc, "$JS.API.STREAM.RESTORE."+b.stream, testkit.Value(json.Marshal(b)), &begun)
	ask(tb, nc, begun.Subject, b.data.Bytes(), nil)
	ask(tb, nc, begun.Subject, nil, nil)
}

// ask sends a request to JetStream, and decodes the response unless that is nil.
func ask(tb testing.TB, nc *nats.Conn, subject string, request []byte, response any) {
	tb.Helper()
	reply := testkit.Value(nc.Request(subject, request, testkit.Patience))
	if bytes.Contains(reply.Data, []byte(`"error"`)) {
		tb.Fatalf("%s: got %s, want no error", subject, reply.Data)
	}
	if response != nil {
		testkit.Must(tb, json.Unmarshal(reply.Data, response))
	}
}
