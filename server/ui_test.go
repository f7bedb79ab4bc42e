package server_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/server"
)

func signedIn(token string) []string {
	return []string{"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte("any:"+token))}
}

// shows reloads a page until it has every wanted text, since it omits what NATS is slow to return. No load may have a
// hidden text.
func (r *running) shows(path, token string, wanted []string, hidden ...string) {
	r.t.Helper()
	testkit.Retry(r.t, func() error {
		status, page := r.do(testkit.Context(r.t), "GET", path, "", signedIn(token)...)
		has := func(text string) bool { return strings.Contains(page, text) }
		if status != 200 || slices.ContainsFunc(hidden, has) {
			r.t.Fatalf("status %d, or one of %q:\n%s", status, hidden, page)
		}
		if missing := slices.DeleteFunc(slices.Clone(wanted), has); len(missing) > 0 {
			return fmt.Errorf("the page lacks %q:\n%s", missing, page)
		}
		return nil
	})
}

func TestUIShowsWhatTheTokenMayRead(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	auth, err := server.NewAuth(
		server.Grant{Name: "<i>operator", Token: "secret:all", Namespaces: map[string][]server.Verb{"*": {"read", "append", "fence", "admin"}}},
		server.Grant{Name: "reader", Token: "secret-demo", Namespaces: map[string][]server.Verb{"demo": {"read"}}},
		server.Grant{Name: "writer", Token: "secret-write", Namespaces: map[string][]server.Verb{"*": {"append"}}})
	testkit.Must(t, err)
	r := serve(t, natstest.New(t), server.Options{Auth: auth})
	c, err := client.New(r.at, client.WithBearerToken("secret:all"))
	testkit.Must(t, err)
	const token, escaped = "<img src=x>\n\u202e", `&lt;img src=x&gt;\n\u202e`
	testkit.Must(t, c.CreateStream(ctx, addr, client.StreamConfig{Memory: true}))
	testkit.Must(t, c.CreateStream(ctx, "nova://private/pay", client.StreamConfig{Memory: true}))
	_, err = c.Append(ctx, addr, client.Bodies([]byte("a"))...)
	testkit.Must(t, err)
	_, err = c.Fence(ctx, addr, token)
	testkit.Must(t, err)
	p, err := c.OpenStream(ctx, addr, client.WithFencingToken(token))
	testkit.Must(t, err)
	_, err = p.Append(ctx, client.Bodies([]byte("b"), []byte("c"))...)
	testkit.Must(t, err)

	const tail, records = `"num">3<`, `"num">2<`
	for _, path := range []string{"/ui/", "/ui/events", "/ui/demo/events/", "/ui/demo/events/events"} {
		r.want(ctx, 401, "Sign in", "GET", path, "")
		r.want(ctx, 401, "Sign in", "GET", path, "", signedIn("wrong")...)
		r.want(ctx, 200, "signed in as reader", "GET", path, "", "Authorization", "Bearer secret-demo")
		r.shows(path, "secret:all", []string{">ready<", tail, records, escaped, "private/", "operator <code>127.0.0.1:"}, "<img", "<i>", "secret")
		r.shows(path, "secret-demo", []string{tail, records, escaped}, "private", "operator", "127.0.0.1")
		r.shows(path, "secret-write", []string{"no stream that this token may read"}, "private", "demo", escaped)
	}
	r.want(ctx, 401, "", "DELETE", "/v1/demo/events", "", signedIn("secret:all")...)
	testkit.Must(t, p.Close(ctx))
	r.shows("/ui/", "secret:all", []string{"None on a stream"})
}

func TestUIPagesAndTakesNothingOver(t *testing.T) {
	log := natstest.New(t)
	r := serve(t, log, server.Options{})
	r.shows("/ui/", "", []string{"nova create"})
	for i := range 27 {
		r.want(testkit.Context(t), 201, "", "PUT", fmt.Sprintf("/v1/demo/s%02d", i), `{"memory":true}`)
	}
	r.shows("/ui/", "", []string{"1 to 25 of 27", ">s00<", ">s24<", `"num">0<`, `href="./demo/s25/"`}, ">s25<", "Previous")
	r.shows("/ui/demo/s25/", "", []string{"26 to 27 of 27", ">s26<", `href="../../demo/s00/"`}, ">s24<", "Next")
	r.shows("/ui/gone/x/", "", []string{"3 to 27 of 27"})
	if n := r.srv.Stats().Leads; n != 0 {
		t.Errorf("the page took over %d streams", n)
	}
	log.Stop()
	r.shows("/ui/", "", []string{"not ready: NATS is unavailable", "can&#39;t be listed"}, "nova create")
}
