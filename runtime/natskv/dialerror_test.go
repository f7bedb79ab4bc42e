package natskv_test

import (
	"bytes"
	"context"
	"log"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

var refuseDials = nats.SetCustomDialer(dialWith(func(_, _ string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }))

func TestNotConnectedNamesTheAddressAndTheError(t *testing.T) {
	t.Parallel()
	s := natstest.New(t, natstest.Options{Token: "right"})
	for want, option := range map[string]nats.Option{
		"connection refused":                    refuseDials,
		"nats: Authorization Violation":         nats.Name("any"),
		"nats: secure connection not available": nats.Secure(),
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			failed := make(chan struct{}, 1)
			js := jetStreamOf(t, natskv.ConnectOptions{URL: "nats://hunter2@" + s.Addr(), Background: true, Extra: []nats.Option{
				option, nats.Timeout(time.Minute), nats.ReconnectWait(time.Hour),
				nats.ReconnectErrHandler(func(*nats.Conn, error) { failed <- struct{}{} }),
			}})
			testkit.Receive(t, "the failure", failed)
			_, err := natskv.Open(testkit.Context(t), js, "edge", natskv.BucketConfig{})
			wantErr(t, err, natskv.ErrNotConnected)
			ctx, cancel := context.WithDeadline(t.Context(), time.Now())
			defer cancel()
			if _, err := natskv.Bind(ctx, js, "edge", natskv.BucketConfig{}); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("a request that timed out: %v", err)
			}
			if !strings.Contains(err.Error(), s.Addr()+": "+want) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestAPartOfASecretIsNotDialed(t *testing.T) {
	t.Parallel()
	for url, valid := range map[string]bool{
		"nats://hunter2/x@a": false, "nats://hunter2,x@a": false, "wss://hunter2/x@a": false, "nats://u:p@hunter2#x@a": false,
		"nats://hunter2%2Fx@a": true, "u:p@a,u:p@b": true, "nats://a,nats://u:p@b": true, "wss://a.test/?user=x@y": true,
	} {
		o := natskv.ConnectOptions{URL: url, Background: true, Extra: []nats.Option{refuseDials, nats.SkipHostLookup()}}
		c, err := natskv.Connect(testkit.Context(t), o)
		if err == nil {
			wantErr(t, c.Shutdown(testkit.Context(t)), nil)
		}
		if (err == nil) != valid || err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v", url, err)
		}
	}
}

// It is not parallel, since it reads the default log.
func TestARefusedLoginIsLoggedOncePerOutage(t *testing.T) {
	var logged bytes.Buffer
	before := log.Writer()
	defer log.SetOutput(before)
	log.SetOutput(&logged)

	var refusals atomic.Int32 // that are still to come
	back := make(chan struct{}, 1)
	token := func() string {
		if refusals.Load() > 0 {
			return "wrong"
		}
		return "right"
	}
	count := nats.ReconnectErrHandler(func(*nats.Conn, error) { refusals.Add(-1) })
	nc := jetStreamOf(t, natskv.ConnectOptions{
		URL:   natstest.New(t, natstest.Options{Token: "right"}).URL(),
		Hooks: natskv.ConnectHooks{Reconnected: func() { back <- struct{}{} }},
		Extra: []nats.Option{nats.TokenHandler(token), count, nats.ReconnectWait(time.Millisecond)},
	}).Conn()
	for range 2 {
		refusals.Store(4)
		wantErr(t, nc.ForceReconnect(), nil)
		testkit.Receive(t, "the reconnect", back)
		wantErr(t, nc.Flush(), nil)
	}
	log.SetOutput(before)
	if n := strings.Count(logged.String(), "authorization violation"); n != 2 {
		t.Errorf("%d warnings for two outages:\n%s", n, &logged)
	}
}
