package natsperm_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestRefusedSubscriptionWorksOnceTheLimitIsRaised(t *testing.T) {
	testkit.Long(t)
	path := filepath.Join(t.TempDir(), "server.conf")
	limit := func(n int) {
		text := fmt.Sprintf("accounts {APP {limits {max_subscriptions: %d}, users: [{user: u, password: p}]}}", n)
		testkit.Must(t, os.WriteFile(path, []byte("listen: \"127.0.0.1:-1\"\n"+text), 0o600))
	}
	limit(1)
	o, err := server.ProcessConfigFile(path)
	testkit.Must(t, err)
	o.NoSigs = true
	s, err := server.NewServer(o)
	testkit.Must(t, err)
	s.Start()
	defer s.Shutdown()
	testkit.Eventually(t, "the server listens", func() bool { return s.Addr() != nil })

	var refusals atomic.Int32
	count := nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
		if errors.Is(err, nats.ErrMaxSubscriptionsExceeded) {
			refusals.Add(1)
		}
	})
	nc, err := natstest.Connect(s.ClientURL(), nats.UserInfo("u", "p"), count)
	testkit.Must(t, err)
	defer nc.Close()
	natsperm.Local(nc) // as a request does, this installs the handler
	_, err = nc.SubscribeSync("accepted")
	testkit.Must(t, err)
	refused, err := nc.SubscribeSync("refused")
	testkit.Must(t, err)
	testkit.Eventually(t, "a probe is refused too", func() bool { return refusals.Load() >= 2 })
	if n := nc.Stats().Reconnects; n != 0 {
		t.Fatalf("got %d reconnects at the limit, want none", n)
	}

	limit(10)
	testkit.Must(t, s.Reload())
	testkit.Eventually(t, "the refused subscription receives", func() bool {
		testkit.Must(t, nc.Publish("refused", nil))
		n, _, _ := refused.Pending()
		return n > 0
	})
}
