package router

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

func TestASlowResponseIsNotCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			_, _ = http.ReadRequest(bufio.NewReader(far))
			<-time.After(time.Hour)
			_, _ = io.WriteString(far, "HTTP/1.1 204 No Content\r\n\r\n")
		}()
		transport := newTransport()
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return near, nil }
		res, err := (&http.Client{Transport: transport}).Get("http://origin.example/")
		if err != nil {
			t.Fatal(err)
		}
		_ = res.Body.Close()
	})
}

func TestAnIdleConnectionClosesBeforeItsOriginsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		go func() {
			_, _ = http.ReadRequest(bufio.NewReader(far))
			_, _ = io.WriteString(far, "HTTP/1.1 204 No Content\r\n\r\n")
		}()
		transport := newTransport()
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return near, nil }
		res, err := (&http.Client{Transport: transport}).Get("http://origin.example/")
		testkit.Must(t, err)
		_ = res.Body.Close()

		testkit.Must(t, far.SetReadDeadline(time.Now().Add(time.Second)))
		if _, err := far.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("the origin's read ends with %v, want EOF", err)
		}
	})
}

func TestAnOriginsResetBreaksItsResponseOff(t *testing.T) {
	begun, begin := context.WithCancel(t.Context())
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		_, _ = io.WriteString(conn, "HTTP/1.0 200 OK\r\n\r\nhalf")
		<-begun.Done()
		_ = conn.(*net.TCPConn).SetLinger(0)
	}))
	defer origin.Close()
	defer begin()
	r, target := newRouter(nil), testkit.Value(originURL(origin.URL))
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.forward(w, req, target, r.origins)
	}))
	defer front.Close()

	req := testkit.Value(http.NewRequestWithContext(testkit.Context(t), http.MethodGet, front.URL, nil))
	res, err := front.Client().Do(req)
	testkit.Must(t, err)
	defer res.Body.Close()
	begin()
	if _, err := io.ReadAll(res.Body); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("the response ends with %v, want it broken off", err)
	}
}
