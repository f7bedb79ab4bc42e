package router

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

// dialProxyOf returns a connection to a router in front of service.
func dialProxyOf(t *testing.T, service http.HandlerFunc) net.Conn {
	origin := httptest.NewServer(service)
	t.Cleanup(origin.Close)

	r := newRouter(nil)
	r.origins.ExpectContinueTimeout = testkit.Patience // a slow machine must not start the upload
	target := testkit.Value(originURL(origin.URL))
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.forward(w, req, target, r.origins)
	}))
	t.Cleanup(front.Close)

	conn := testkit.Value(net.Dial("tcp", front.Listener.Addr().String()))
	t.Cleanup(func() { _ = conn.Close() })
	testkit.Must(t, conn.SetDeadline(time.Now().Add(testkit.Patience)))
	return conn
}

// askToUpload sends a body after each 100 Continue, and returns the statuses that it gets.
func askToUpload(t *testing.T, conn net.Conn) (statuses []int) {
	fmt.Fprint(conn, "PUT / HTTP/1.1\r\nHost: shop.example\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n")
	answers := bufio.NewReader(conn)
	for {
		resp, err := http.ReadResponse(answers, nil)
		if err != nil {
			t.Fatalf("after the statuses %v: %v", statuses, err)
		}

		statuses = append(statuses, resp.StatusCode)
		if resp.StatusCode != http.StatusContinue {
			return statuses
		}
		fmt.Fprint(conn, "data")
	}
}

func TestTheServiceDecidesWhetherAClientUploads(t *testing.T) {
	accept := func(w http.ResponseWriter, req *http.Request) {
		if body, _ := io.ReadAll(req.Body); string(body) != "data" {
			w.WriteHeader(http.StatusBadRequest)
		}
	}
	refuse := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }
	refuseAndStay := func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()

		fmt.Fprint(conn, "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n")
		_, _ = io.Copy(io.Discard, conn)
	}

	for name, c := range map[string]struct {
		service http.HandlerFunc
		want    []int
	}{
		"accepts":                          {accept, []int{100, 200}},
		"refuses and closes":               {refuse, []int{401}},
		"refuses and keeps its connection": {refuseAndStay, []int{401}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := askToUpload(t, dialProxyOf(t, c.service)); !slices.Equal(got, c.want) {
				t.Errorf("the client gets %v, want %v", got, c.want)
			}
		})
	}
}
