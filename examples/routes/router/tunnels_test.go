package router

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
)

// Of three tunnels one is dead. The others share the requests, each of which has a body.
func TestTunnelsShareRequests(t *testing.T) {
	r := newRouter(nil)
	for _, node := range []string{"red", "blue", "dead"} {
		origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			body, _ := io.ReadAll(req.Body)
			_, _ = io.WriteString(w, node+" "+req.URL.RequestURI()+" "+string(body))
		}))
		defer origin.Close()
		r.pools.set(tunnelsv1fold.TunnelKey{Service: "web", Node: node}, &url.URL{Scheme: "http", Host: origin.Listener.Addr().String()})
	}
	r.pools.of("web")[2].pool.DialContext = func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Err: errors.New("refused")}
	}
	answers := map[string]int{}
	for i := range 400 {
		body, sender := io.Pipe() // it can't be read once an attempt has closed it
		go func() {
			_, _ = io.WriteString(sender, "body")
			_ = sender.Close()
		}()
		req := httptest.NewRequest(http.MethodPost, "/a%2Fb?c=d", body)
		req.ProtoMajor = 1 + i%2

		w := httptest.NewRecorder()
		r.serveService(w, req, "web")
		answers[w.Body.String()]++
	}
	red, blue := answers["red /a%2Fb?c=d body"], answers["blue /a%2Fb?c=d body"]
	if red+blue != 400 || min(red, blue) < 130 { // seven standard deviations
		t.Errorf("the answers are %v", answers)
	}
}
