package natsdial

import (
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestAProlongedConnectionClosesAfterAPasswordChange(t *testing.T) {
	password := "first"
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) { o.Username, o.Password = "app", password }})
	nc := testkit.Value(nats.Connect(s.URL(), nats.UserInfo("app", password), nats.ReconnectWait(time.Millisecond),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})))
	defer nc.Close()
	if !prolong(nc, func() {}) {
		t.Fatal("the connection was not prolonged")
	}
	closed := nc.StatusChanged(nats.CLOSED)

	password = "second"
	testkit.Must(t, s.Restart())
	select {
	case <-closed:
	case <-testkit.Context(t).Done():
		t.Errorf("the connection is %v, want it closed", nc.Status())
	}
}
