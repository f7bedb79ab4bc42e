package server_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/gen/go/nova/v1/novav1connect"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/server"
)

// raw sends the head of an HTTP/1.1 request, and returns the status and the text of the answer.
func (r *running) raw(line, host string, headers ...string) string {
	r.t.Helper()
	c, err := r.dial(testkit.Context(r.t), "tcp", strings.TrimPrefix(r.at, "http://"))
	if err != nil {
		r.t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(testkit.Patience))
	fmt.Fprintf(c, "%s HTTP/1.1\r\n%s\r\n\r\n", line, strings.Join(append(headers, "Host: "+host), "\r\n"))
	a, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		r.t.Fatalf("%s: %v", line, err)
	}
	b, _ := io.ReadAll(a.Body)
	return fmt.Sprint(a.StatusCode, " ", string(b))
}

func operator(t *testing.T) *server.Auth {
	t.Helper()
	a, err := server.NewAuth(server.Grant{Name: "op", Token: "t", Namespaces: map[string][]server.Verb{"*": {server.VerbRead, server.VerbAdmin}}})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestABodyThatNeverComes(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := serve(t, natstest.New(t), server.Options{Auth: operator(t), UnaryTimeout: 200 * time.Millisecond})
		head := []string{"Content-Type: application/json", "Content-Length: 9"}
		for _, path := range []string{appendRPC, records} {
			// A server that reads the body answers 100 first.
			if got := r.raw("POST "+path, "localhost", append(head, "Expect: 100-continue")...); !strings.HasPrefix(got, "401") {
				t.Errorf("%s: %s", path, got)
			}
		}
		for _, line := range []string{"POST /grpc.health.v1.Health/Check", "POST /nowhere", "GET /livez", "OPTIONS *"} {
			r.raw(line, "localhost", head...) // fails without an answer
		}
		r.raw("POST "+appendRPC, "localhost", append(head, "Authorization: Bearer t")...)
		r.want(testkit.Context(t), 429, "4096", "POST", "/grpc.health.v1.Health/Check", `{"service":"`+strings.Repeat("a", 5000)+`"}`)
	})
}

// TestSessionsAndReadsOutliveTheBodyDeadline uses a session that is never opened as its clock.
func TestSessionsAndReadsOutliveTheBodyDeadline(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx := testkit.Context(t)
		r := serve(t, natstest.New(t), server.Options{UnaryTimeout: time.Second})
		r.create(ctx)
		var reads []*connect.ServerStreamForClient[novav1.ReadResponse]
		for _, c := range []*http.Client{r.h2(), {Transport: &http.Transport{DialContext: r.dial}}} {
			read, err := novav1connect.NewDataPlaneServiceClient(c, r.at).Read(ctx, connect.NewRequest(&novav1.ReadRequest{Addr: addr, Follow: true}))
			testkit.Must(t, err)
			defer func() { _ = read.Close() }()
			read.Receive()
			reads = append(reads, read)
		}
		events := r.events(ctx, "", "")
		open, never := r.rpc().AppendSession(ctx), r.rpc().AppendSession(ctx)
		defer func() { _, _ = open.CloseRequest(), never.CloseRequest() }()
		testkit.Must(t, open.Send(&novav1.AppendSessionRequest{Message: &novav1.AppendSessionRequest_Open_{Open: &novav1.AppendSessionRequest_Open{Addr: addr}}}))
		_, err := open.Receive()
		testkit.Must(t, err)
		testkit.Must(t, never.Send(nil))
		if _, err := never.Receive(); err == nil || ctx.Err() != nil {
			t.Fatalf("a session that is never opened: %v", err)
		}
		testkit.Must(t, open.Send(&novav1.AppendSessionRequest{Message: &novav1.AppendSessionRequest_Batch{Batch: batch("a")}}))
		_, err = open.Receive()
		testkit.Must(t, err)
		for _, read := range reads {
			if !read.Receive() {
				t.Error(read.Err())
			}
		}
		events(": keep-alive")
		events("data: ")
	})
}

// events opens an event stream. The result returns its text up to the next line with a prefix.
func (r *running) events(ctx context.Context, query, lastID string) func(prefix string) string {
	r.t.Helper()
	q, err := http.NewRequestWithContext(ctx, "GET", r.at+records+query, nil)
	if err != nil {
		r.t.Fatal(err)
	}
	q.Header = http.Header{"Accept": {"text/event-stream"}, "Last-Event-Id": {lastID}}
	a, err := (&http.Transport{DialContext: r.dial}).RoundTrip(q)
	if err != nil || a.StatusCode != 200 {
		r.t.Fatal(a, err)
	}
	r.t.Cleanup(func() { _ = a.Body.Close() })
	lines := bufio.NewScanner(a.Body)
	return func(prefix string) (text string) {
		r.t.Helper()
		for lines.Scan() {
			text += lines.Text() + "\n"
			if strings.HasPrefix(lines.Text(), prefix) {
				return text
			}
		}
		r.t.Fatalf("no line with %q in %q: %v", prefix, text, lines.Err())
		return ""
	}
}

func TestEventSourceResumesAtAQuietTail(t *testing.T) {
	ctx := testkit.Context(t)
	r := serve(t, natstest.New(t), server.Options{Reads: 3})
	r.create(ctx)
	r.want(ctx, 200, "", "POST", records, `{"records":[{}]}`)
	r.events(ctx, "?tail_offset=0", "")("id: 1")
	r.events(ctx, "?seq_num=99&clamp", "")("id: 1")
	r.want(ctx, 200, "", "POST", records, `{"records":[{}]}`)
	r.events(ctx, "?tail_offset=0", "1")(`data: {"seq_num":1,`)
	if got := r.events(ctx, "?tail_offset=0", "1")("data: "); !strings.HasPrefix(got, "id: 1\nevent: problem\ndata: {\"code\":\"busy\"") {
		t.Errorf("a reconnect to a busy server: %q", got)
	}
}

func TestHostIsCheckedWithoutAuth(t *testing.T) {
	s := natstest.New(t)
	r := serve(t, s, server.Options{Hosts: []string{"nova.test"}})
	for host, want := range map[string]string{
		"localhost:1": "200", "LOCALHOST.": "200", "app.localhost": "200", "127.0.0.1": "200", "[::1]:1": "200", "Nova.test:1": "200",
		"page.test": "403", "localhost.page.test": "403", "127.0.0.1.page.test:1": "403",
	} {
		for _, line := range []string{"GET /v1", "POST /nova.v1.DataPlaneService/ListStreams"} {
			if got := r.raw(line, host, "Content-Type: application/proto"); !strings.HasPrefix(got, want) {
				t.Errorf("%s with Host %s: %s", line, host, got)
			}
		}
	}
	if got := serve(t, s, server.Options{Auth: operator(t)}).raw("GET /v1", "page.test", "Authorization: Bearer t"); !strings.HasPrefix(got, "200") {
		t.Error(got)
	}
}

// TestOneConnectionCarriesAllReads uses a client that, like a gRPC channel, opens no second connection.
func TestOneConnectionCarriesAllReads(t *testing.T) {
	t.Parallel()
	const reads = 260
	ctx := testkit.Context(t)
	r := serve(t, natstest.New(t), server.Options{Reads: reads})
	r.create(ctx)
	one := r.h2()
	one.Transport.(*http.Transport).HTTP2 = &http.HTTP2Config{StrictMaxConcurrentRequests: true}
	c := novav1connect.NewDataPlaneServiceClient(one, r.at, connect.WithGRPC())
	for i := range reads + 1 {
		read, err := c.Read(ctx, connect.NewRequest(&novav1.ReadRequest{Addr: addr, Follow: true}))
		if err != nil {
			t.Fatal(i, err)
		}
		defer func() { _ = read.Close() }()
		if read.Receive() != (i < reads) || i == reads && connect.CodeOf(read.Err()) != connect.CodeResourceExhausted {
			t.Fatal(i, read.Err())
		}
	}
	if _, err := c.Tail(ctx, connect.NewRequest(&novav1.TailRequest{Addr: addr})); err != nil {
		t.Error(err)
	}
}

func TestProbesAndChangesWithoutNATS(t *testing.T) {
	t.Parallel()
	ctx, s := testkit.Context(t), natstest.New(t)
	r := serve(t, s, server.Options{Auth: operator(t)})
	token := []string{"Authorization", "Bearer t"}
	answers := func(text, method, path string, header ...string) {
		t.Helper()
		testkit.Eventually(t, method+" "+path+" answers "+text, func() bool {
			_, got := r.do(ctx, method, path, "", header...)
			return strings.Contains(got, text)
		})
	}
	r.want(ctx, 201, "", "PUT", "/v1/demo/events", "", token...)
	r.want(ctx, 200, "", "DELETE", records+"?before=0", "", token...)
	answers(`"ok"`, "GET", "/readyz") // the probe gives NATS only 2 s
	s.Stop()
	answers("no connection to NATS", "PUT", "/v1/demo/new", token...)
	for _, c := range [][2]string{{"PUT", "/v1/demo/new"}, {"DELETE", "/v1/demo/events"}, {"DELETE", records + "?before=0"}} {
		r.want(ctx, 503, `"outcome":"nothing_written"`, c[0], c[1], "", token...)
	}
	answers(`"not ready"`, "GET", "/readyz")
	r.want(ctx, 503, `"not ready: `, "GET", "/readyz", "", token...)
	r.want(ctx, 200, `"ok"`, "GET", "/livez", "")
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	answers(`"ok"`, "GET", "/readyz")
}
