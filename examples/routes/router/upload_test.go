package router

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

func TestAnUploadWithExpectReachesAnOriginThatAnswersEarly(t *testing.T) {
	for name, accept := range map[string]string{"with a 100": "HTTP/1.1 100 Continue\r\n\r\n", "without one": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			received := make(chan string, 1)
			origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				conn, in, _ := http.NewResponseController(w).Hijack()
				defer conn.Close()
				_ = conn.SetDeadline(time.Now().Add(testkit.Patience))

				fmt.Fprint(conn, accept, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
				body, _ := io.ReadAll(io.LimitReader(in, 4))
				received <- string(body)
				fmt.Fprint(conn, "0\r\n\r\n")
			}))
			defer origin.Close()

			r := newRouter(nil)
			target := testkit.Value(originURL(origin.URL))
			front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
				r.forward(w, req, target, r.origins)
			}))
			defer front.Close()

			conn := testkit.Value(net.Dial("tcp", front.Listener.Addr().String()))
			defer conn.Close()
			testkit.Must(t, conn.SetDeadline(time.Now().Add(testkit.Patience)))
			fmt.Fprint(conn, "PUT / HTTP/1.1\r\nHost: shop\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n")
			testkit.Value(http.ReadResponse(bufio.NewReader(conn), nil))
			fmt.Fprint(conn, "data")
			if got := <-received; got != "data" {
				t.Errorf("the origin gets %q, want data", got)
			}
		})
	}
}
