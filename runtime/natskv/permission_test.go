package natskv_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// A user starts without permissions and is given what each hint names, until everything works.
func TestServersNameMissingPermissions(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		allow := map[string]string{"publish": `"none"`, "subscribe": `"none"`}
		hint := regexp.MustCompile(`^allow (".*") in the (\w+) permissions`)
		for round := 0; ; round++ {
			p := natstest.NewProcess(t, v, fmt.Sprintf("authorization { users: [{user: u, password: p, permissions: {publish: [%s], subscribe: [%s]}}] }",
				allow["publish"], allow["subscribe"]))
			handled := make(chan error, 100)
			nc, err := p.Connect(nats.UserInfo("u", "p"), nats.CustomInboxPrefix("_private.u"),
				nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { handled <- err }))
			wantErr(t, err, nil)
			t.Cleanup(nc.Close)
			if err = useEverything(testkit.Context(t), nc, v); err == nil {
				t.Log(allow)
				return
			}
			denied, ok := errors.AsType[*natskv.PermissionError](err)
			if !ok || round == 20 || errors.Is(err, kv.ErrOutcomeUnknown) {
				t.Fatalf("with %v: %v", allow, err)
			}
			testkit.Receive(t, "the error handler's call", handled) // the connection's own handler still runs
			m := hint.FindStringSubmatch(denied.Hint())
			allow[m[2]] += ", " + m[1]
			nc.Close()
			p.Kill()
		}
	})
}

func useEverything(ctx context.Context, nc *nats.Conn, v natstest.Version) error {
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	b, err := natskv.Open(ctx, js, "b", natskv.BucketConfig{})
	if err == nil {
		_, err = b.Put(ctx, "k", nil, kv.PutOptions{})
	}
	if err == nil {
		_, err = b.Get(ctx, "k")
	}
	if err == nil && v.AtLeast(12) {
		_, err = b.WriteBatch(ctx, puts("first", "middle", "k"))
	}
	if err != nil {
		return err
	}
	for _, err := range b.Scan(ctx, kv.AllKeys()) {
		if err != nil {
			return err
		}
	}
	return nil
}

func TestDeniedInboxRecovers(t *testing.T) {
	t.Parallel()
	user := func(inbox string) []*server.User {
		return []*server.User{{Username: "u", Password: "p", Permissions: &server.Permissions{Subscribe: &server.SubjectPermission{Allow: []string{inbox}}}}}
	}
	var later *server.Options
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) { o.Users, later = user("none"), o.Clone() }})
	quiet := nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})
	js := jetStreamOf(t, natskv.ConnectOptions{URL: "u:p@" + s.Addr(), InboxPrefix: "_mine", Extra: []nats.Option{quiet}})
	ctx := testkit.Context(t)
	opens := func(want error) {
		testkit.Eventually(t, fmt.Sprint("Open returns ", want), func() bool {
			_, err := natskv.Open(ctx, js, "b", natskv.BucketConfig{})
			return errors.Is(err, want)
		})
	}
	opens(nats.ErrPermissionViolation)
	later.Users = user("_mine.>")
	wantErr(t, natstest.Raw(s).ReloadOptions(later), nil)
	opens(nil)
}
