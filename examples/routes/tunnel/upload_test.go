package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync"
	"testing"
	"time"
)

// askToUpload sends the head of an upload of 4 bytes through two proxies, like a router and its agent.
func askToUpload(t *testing.T, headers string, service http.HandlerFunc) (net.Conn, *bufio.Reader) {
	address := listen(t, service)
	for range 2 {
		next := address
		dial := func(ctx context.Context) (net.Conn, error) { return agent{origin: next}.dialOrigin(ctx) }
		address = listen(t, newProxy(dial, maxOriginIdle, func(*httputil.ProxyRequest) {}).ServeHTTP)
	}

	conn, err := net.Dial("tcp", address)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	must(t, conn.SetDeadline(time.Now().Add(patience)))
	fmt.Fprint(conn, "PUT / HTTP/1.1\r\nHost: shop.example\r\n", headers, "Content-Length: 4\r\n\r\n")
	return conn, bufio.NewReader(conn)
}

// finalResponse skips a 100 Continue.
func finalResponse(t *testing.T, answers *bufio.Reader) *http.Response {
	for {
		resp, err := http.ReadResponse(answers, nil)
		must(t, err)
		if resp.StatusCode != http.StatusContinue {
			return resp
		}
	}
}

const expectContinue = "Expect: 100-continue\r\n"

// echoUpload begins its response before it reads the upload.
func echoUpload(w http.ResponseWriter, req *http.Request) {
	control := http.NewResponseController(w)
	_ = control.EnableFullDuplex()
	fmt.Fprintf(w, "expects %q, got ", req.Header.Get("Expect"))
	_ = control.Flush()
	_, _ = io.Copy(w, req.Body)
}

func wantEcho(t *testing.T, resp *http.Response) {
	const want = `expects "", got data`
	if got, err := io.ReadAll(resp.Body); string(got) != want || err != nil {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestAnUploadArrivesAfterItsResponseHasBegun(t *testing.T) {
	t.Parallel()
	conn, answers := askToUpload(t, "", echoUpload)
	resp := finalResponse(t, answers)
	fmt.Fprint(conn, "data")
	wantEcho(t, resp)
}

// After a 100 Continue, Go's server holds a response back until the upload goes on.
func TestAnUploadWithExpectReachesAServiceThatAnswersEarly(t *testing.T) {
	t.Parallel()
	conn, answers := askToUpload(t, expectContinue, echoUpload)
	first, err := http.ReadResponse(answers, nil)
	must(t, err)
	fmt.Fprint(conn, "data")
	if first.StatusCode != http.StatusContinue {
		t.Fatalf("the first response is %q, want 100 Continue", first.Status)
	}
	wantEcho(t, finalResponse(t, answers))
}

// A server that closes a connection with unread data resets it, and the visitor may then lose the refusal.
func TestARefusedUploadIsDrained(t *testing.T) {
	t.Parallel()
	origin := listen(t, func(w http.ResponseWriter, _ *http.Request) {
		_ = http.NewResponseController(w).EnableFullDuplex()
		w.Header().Set("Content-Length", "0")
		w.WriteHeader(http.StatusUnauthorized)
		_ = http.NewResponseController(w).Flush()
	})
	dial := func(ctx context.Context) (net.Conn, error) { return agent{origin: origin}.dialOrigin(ctx) }

	// The visitor sends its upload only once the refusal has been passed on.
	w := &flushRecorder{ResponseRecorder: httptest.NewRecorder(), flushed: make(chan struct{})}
	body := &lateUpload{after: w.flushed, rest: strings.NewReader(strings.Repeat("x", 1<<20))}
	req := httptest.NewRequest(http.MethodPut, "/", body)
	req.Header.Set("Expect", "100-continue")
	newProxy(dial, maxOriginIdle, func(*httputil.ProxyRequest) {}).ServeHTTP(w, req)

	if left := body.unread(); w.Code != http.StatusUnauthorized || left != 0 {
		t.Errorf("got the status %d with %d bytes unread, want 401 and none", w.Code, left)
	}
}

type flushRecorder struct {
	*httptest.ResponseRecorder
	once    sync.Once
	flushed chan struct{}
}

func (w *flushRecorder) Flush() { w.once.Do(func() { close(w.flushed) }) }

// lateUpload is a body that can be read once a channel is closed.
type lateUpload struct {
	after <-chan struct{}
	mu    sync.Mutex
	rest  *strings.Reader
}

func (u *lateUpload) Read(p []byte) (int, error) {
	select {
	case <-u.after:
	case <-time.After(patience):
		return 0, io.ErrNoProgress
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	return u.rest.Read(p)
}

func (u *lateUpload) unread() int {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.rest.Len()
}
