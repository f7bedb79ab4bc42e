package jslog

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestFormatOfStream(t *testing.T) {
	nc := connect(t, natstest.New(t).Connect)
	js, err := jetstream.New(nc)
	testkit.Must(t, err)
	addr := nova.Addr{Namespace: "demo", Stream: "events"}
	retention := Retention{MaxAge: time.Hour, MaxBytes: 4096, MaxRecords: 10}
	l, err := NewClient(nc, js, 0).Create(testkit.Context(t), addr, Config{Retention: retention})
	testkit.Must(t, err)

	config := l.stream.CachedInfo().Config
	testkit.Released(t, "a stream's name", config.Name, "NOVA=demo=events")
	testkit.Released(t, "a stream's subjects", strings.Join(config.Subjects, " "),
		"nova.demo.events.r nova.demo.events.c.*")

	metadata := map[string]string{
		"nova.controls": "1", "nova.creation": l.creation,
		"nova.max_age": "1h0m0s", "nova.max_bytes": "4096", "nova.max_records": "10",
	}
	for key, want := range metadata {
		testkit.Released(t, "a stream's metadata "+key, config.Metadata[key], want)
	}
	got, ok, err := describe(&jetstream.StreamInfo{
		Config: jetstream.StreamConfig{Name: "NOVA=demo=events", Metadata: metadata},
	})
	if !ok || err != nil || got.Addr != addr || got.Retention != retention {
		t.Errorf("read %+v, %v, %v; want %v with %+v", got, ok, err, addr, retention)
	}

	takeover, err := l.takeover("n1", false)
	testkit.Must(t, err)
	sender, err := l.Sender("n1", func(Reply) {})
	testkit.Must(t, err)
	defer sender.Close()

	for want, m := range map[string]*nats.Msg{
		`nova.demo.events.c.0 {"node":"n1"}`:       takeover[0],
		`nova.demo.events.r frame`:                 sender.message(1, Message{Payload: []byte("frame")}),
		`nova.demo.events.c.renewal {"node":"n1"}`: sender.message(2, Message{Renews: true}),
		`nova.demo.events.c.0 {"node":""}`:         sender.message(3, Message{HandsBack: true}),
	} {
		testkit.Released(t, "a leader's message", fmt.Sprintf("%s %s", m.Subject, m.Data), want)
	}
}
