package natskv_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nkeys"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestConnectionLifecycle(t *testing.T) {
	s := natstest.New(t)
	c := natskv.NewConn(natskv.ConnectOptions{URL: s.URL()})
	if _, err := c.JetStream(); !errors.Is(err, natskv.ErrNotConnected) || c.Healthy() {
		t.Fatalf("before connect: %v, healthy %v", err, c.Healthy())
	}
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if err := c.Connect(testkit.Context(t)); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if n := natstest.Raw(s).NumClients(); n != 1 {
		t.Fatalf("concurrent connects made %d connections", n)
	}
	for round := range 2 {
		if err := c.Connect(testkit.Context(t)); err != nil {
			t.Fatal(err)
		}
		if err := c.Ping(testkit.Context(t)); err != nil || !c.Healthy() {
			t.Fatalf("round %d: %v, healthy %v", round, err, c.Healthy())
		}
		js, err := c.JetStream()
		if err != nil {
			t.Fatal(err)
		}
		b, err := natskv.Open(testkit.Context(t), js, "b", natskv.BucketConfig{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := b.Put(testkit.Context(t), "k", nil, kv.PutOptions{}); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := c.Shutdown(testkit.Context(t)); err != nil {
				t.Fatal(err)
			}
		}
		if c.Healthy() || c.Ping(testkit.Context(t)) == nil {
			t.Fatal("healthy after shutdown")
		}
	}
}

func TestHealthFollowsTheServer(t *testing.T) {
	s := natstest.New(t)
	down, up := make(chan error, 10), make(chan struct{}, 10)
	c, err := natskv.Connect(testkit.Context(t), natskv.ConnectOptions{URL: s.URL(), Hooks: natskv.ConnectHooks{
		Disconnected: func(err error) { down <- err }, Reconnected: func() { up <- struct{}{} }}})
	if err != nil {
		t.Fatal(err)
	}
	s.Stop()
	testkit.Receive(t, "the disconnect", down)
	if c.Healthy() {
		t.Error("healthy without a server")
	}
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	testkit.Receive(t, "the reconnect", up)
	if !c.Healthy() {
		t.Error("not healthy after the server came back")
	}
	can, err := c.Capabilities(testkit.Context(t))
	if err != nil || !can.StreamingWatch || !can.CompareAndSet || !can.MessageTTL || !can.AtomicPublish || can.MaxMessageSize != 1<<20 || can.ServerVersion == "" {
		t.Errorf("capabilities %+v, %v", can, err)
	}
	if err := c.Shutdown(testkit.Context(t)); err != nil {
		t.Fatal(err)
	}
}

func TestUnreachableServers(t *testing.T) {
	addr := hangsUp(t)
	if _, err := natskv.Connect(testkit.Context(t), natskv.ConnectOptions{URL: addr}); err == nil || !strings.Contains(err.Error(), addr) {
		t.Fatalf("refused: %v", err)
	}
	silent, err := net.Listen("tcp", "127.0.0.1:0") // accepts, and never says a word
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	// Real time: the call can only time out.
	ctx, cancel := context.WithTimeout(testkit.Context(t), 100*time.Millisecond)
	defer cancel()
	if _, err := natskv.Connect(ctx, natskv.ConnectOptions{URL: silent.Addr().String()}); err == nil {
		t.Fatal("connected to silence")
	}
}

func TestCredentialsInTheirOrder(t *testing.T) {
	s, creds := operatorServer(t)
	file := filepath.Join(t.TempDir(), "user.creds")
	if err := os.WriteFile(file, creds, 0o600); err != nil {
		t.Fatal(err)
	}
	good := base64.StdEncoding.EncodeToString(creds)
	wrong := strings.Replace(s.URL(), "nats://", "nats://user:wrong@", 1)
	for name, c := range map[string]struct {
		o    natskv.ConnectOptions
		fail bool
	}{
		"creds":                    {natskv.ConnectOptions{URL: s.URL(), Creds: good}, false},
		"creds in lines":           {natskv.ConnectOptions{URL: s.URL(), Creds: good[:60] + "\n" + good[60:] + "\n"}, false},
		"creds before file":        {natskv.ConnectOptions{URL: s.URL(), Creds: good, CredsFile: "/absent"}, false},
		"creds before URL":         {natskv.ConnectOptions{URL: wrong, Creds: good}, false},
		"file before URL":          {natskv.ConnectOptions{URL: wrong, CredsFile: file}, false},
		"absent file":              {natskv.ConnectOptions{URL: s.URL(), CredsFile: "/absent"}, true},
		"bad creds before file":    {natskv.ConnectOptions{URL: s.URL(), Creds: "AAAA", CredsFile: file}, true},
		"none where they are due":  {natskv.ConnectOptions{URL: s.URL()}, true},
		"wrong ones of the URL":    {natskv.ConnectOptions{URL: wrong}, true},
		"two different in the URL": {natskv.ConnectOptions{URL: wrong + ",nats://other:x@" + s.Addr(), CredsFile: ""}, true},
	} {
		conn, err := natskv.Connect(testkit.Context(t), c.o)
		if (err != nil) != c.fail {
			t.Errorf("%s: %v", name, err)
		}
		if err == nil {
			if err := conn.Shutdown(testkit.Context(t)); err != nil {
				t.Error(err)
			}
		}
	}
	for name, o := range map[string]natstest.Options{"token": {Token: "s3cret"}, "user": {User: "u", Password: "s3cret"}} {
		s := natstest.New(t, o)
		userinfo := map[string]string{"token": "s3cret", "user": "u:s3cret"}[name]
		conn, err := natskv.Connect(testkit.Context(t), natskv.ConnectOptions{URL: userinfo + "@" + s.Addr() + ", nats://" + userinfo + "@" + s.Addr()})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if err := conn.Shutdown(testkit.Context(t)); err != nil {
			t.Error(err)
		}
	}
}

// operatorServer returns a server that accepts only JWT users, and one user's .creds.
func operatorServer(t *testing.T) (*natstest.Server, []byte) {
	t.Helper()
	must := func(kp nkeys.KeyPair, err error) (nkeys.KeyPair, string) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		pub, err := kp.PublicKey()
		if err != nil {
			t.Fatal(err)
		}
		return kp, pub
	}
	operator, operatorPub := must(nkeys.CreateOperator())
	account, accountPub := must(nkeys.CreateAccount())
	user, userPub := must(nkeys.CreateUser())
	encode := func(c jwt.Claims, by nkeys.KeyPair) string {
		t.Helper()
		token, err := c.Encode(by)
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	claims := jwt.NewOperatorClaims(operatorPub)
	encode(claims, operator)
	resolver := &server.MemAccResolver{}
	if err := resolver.Store(accountPub, encode(jwt.NewAccountClaims(accountPub), operator)); err != nil {
		t.Fatal(err)
	}
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		o.JetStream, o.StoreDir = false, ""
		o.TrustedOperators, o.AccountResolver = []*jwt.OperatorClaims{claims}, resolver
	}})
	seed, err := user.Seed()
	if err != nil {
		t.Fatal(err)
	}
	creds, err := jwt.FormatUserConfig(encode(jwt.NewUserClaims(userPub), account), seed)
	if err != nil {
		t.Fatal(err)
	}
	return s, creds
}

func TestNothingPrintsASecret(t *testing.T) {
	_, creds := operatorServer(t)
	encoded := base64.StdEncoding.EncodeToString(creds)
	secrets := []string{"t0psecret", "p4ss", "half,of", "of@it", encoded, string(creds), "AAAAsecret"}
	var printed []string
	show := func(v any) {
		for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%d", "%x"} {
			printed = append(printed, fmt.Sprintf(verb, v))
		}
		if data, err := json.Marshal(v); err == nil {
			printed = append(printed, string(data))
		}
	}
	one, two := hangsUp(t), hangsUp(t)
	for _, o := range []natskv.ConnectOptions{
		{URL: "nats://t0psecret@" + one},
		{URL: "t0psecret@" + one},
		{URL: "nats://user:p4ss@" + one + ",nats://user:p4ss@" + two},
		{URL: "nats://user:p4ss@" + one + ",nats://t0psecret@" + two},
		{URL: "nats://user:p4ss%zz@[::1:x"},
		{URL: "nats://user:half,of@it@" + one},
		{URL: one, Creds: encoded},
		{URL: one, Creds: "AAAAsecret"},
		{URL: one, Creds: encoded[:len(encoded)-90]},
	} {
		show(o)
		show(&o)
		show(struct{ Inner natskv.ConnectOptions }{o})
		conn := natskv.NewConn(o)
		show(conn)
		show(reflect.ValueOf(conn).Elem().Interface()) // by value, past every method of the pointer
		err := conn.Connect(testkit.Context(t))
		if err == nil {
			t.Fatalf("connected to nothing: %v", o)
		}
		for ; err != nil; err = errors.Unwrap(err) {
			show(err)
		}
	}
	for _, text := range printed {
		for _, secret := range secrets {
			if strings.Contains(text, secret) || strings.Contains(text, fmt.Sprintf("%x", secret)) {
				t.Errorf("printed: %s", text)
			}
		}
	}
}
