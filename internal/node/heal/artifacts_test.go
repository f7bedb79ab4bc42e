package heal

import (
	"errors"
	"runtime"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
)

func TestAskEndsWithAReplyOrWithTheConnection(t *testing.T) {
	ctx, e := newExporter(t)
	nc := e.JS.Conn()
	peer := func(group string, answer nats.MsgHandler) {
		_, err := nc.Subscribe(e.subject(e.own, 1, group), answer)
		testkit.Must(t, err)
	}
	peer("echoes", func(m *nats.Msg) { _ = m.Respond(m.Data) })
	peer("closes", func(*nats.Msg) { nc.Close() })
	for _, c := range []struct {
		group, name string
		want        reply
		err         error
	}{
		{"echoes", "name", reply{came: true, text: "name"}, nil},
		{"echoes", "", reply{came: true}, nil},
		{"nobody", "name", reply{}, nil},
		{"closes", "name", reply{}, nats.ErrConnectionClosed},
	} {
		if got, err := e.ask(ctx, e.own, 1, c.group, c.name); got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: %+v and %v, want %+v and %v", c.group, got, err, c.want, c.err)
		}
	}
}

func TestAskAllocatesLittle(t *testing.T) {
	ctx, e := newExporter(t)
	const requests, limit = 200, 64 << 10
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range requests {
		_, err := e.ask(ctx, e.own, 1, anyPeer, noArtifact)
		testkit.Must(t, err)
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / requests; each > limit {
		t.Errorf("a request allocates %d bytes, want at most %d", each, limit)
	}
}
