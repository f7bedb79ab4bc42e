package router

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
)

// addNode adds a tunnel of the service web. Its node sends the answer, and then nothing more.
func addNode(p *pools, node, answer string) tunnelsv1fold.TunnelKey {
	key := tunnelsv1fold.TunnelKey{Service: "web", Node: node}
	p.set(key, &url.URL{Scheme: "http", Host: node})
	tunnels := p.of("web")
	tunnels[len(tunnels)-1].pool.DialContext = func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			_, _ = http.ReadRequest(bufio.NewReader(far))
			_, _ = io.WriteString(far, answer)
			_, _ = io.Copy(io.Discard, far)
		}()
		return near, nil
	}
	return key
}

// send starts a request. The channel gets its result once the whole response is read.
func send(t *testing.T, via service, method string) <-chan error {
	req := testkit.Value(http.NewRequestWithContext(t.Context(), method, "http://shop.example/", nil))
	ended := make(chan error, 1)
	go func() {
		res, err := via.RoundTrip(req)
		if err == nil {
			_, err = io.Copy(io.Discard, res.Body)
			err = errors.Join(err, res.Body.Close())
		}
		ended <- err
	}()
	return ended
}

func TestRequestsToAFrozenNodeEndWithItsTunnel(t *testing.T) {
	for name, answer := range map[string]string{
		"no answer":   "",
		"half a body": "HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\nhalf",
		"upgraded":    "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := new(pools)
				key := addNode(p, "frozen", answer)
				ended := send(t, p.of("web"), http.MethodPost)
				p.set(key, &url.URL{Scheme: "http", Host: "frozen"}) // a repeated event
				<-time.After(time.Hour)
				p.set(key, nil)
				<-time.After(removedGrace - time.Second)
				if len(ended) > 0 {
					t.Fatalf("the request has ended early: %v", <-ended)
				}
				<-time.After(2 * time.Second)
				if len(ended) == 0 || <-ended == nil {
					t.Error("the request has not failed")
				}
			})
		})
	}
}

func TestAGetMovesFromAFrozenNodeToAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(pools)
		frozen := addNode(p, "frozen", "")
		addNode(p, "healthy", "HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
		var requests []<-chan error
		for range 40 {
			requests = append(requests, send(t, p.of("web"), http.MethodGet))
		}
		synctest.Wait()
		p.set(frozen, nil)
		for _, ended := range requests {
			testkit.Must(t, testkit.Receive(t, "the request ends", ended))
		}
	})
}

func TestPoolsFollowTheTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, p := testkit.Context(t), new(pools)
		db := foldtest.Open(t, tunnelsv1fold.Tunnels, fold.Follow(p.apply, tunnelsv1fold.TunnelDesc))
		noRows := func(context.Context, *fold.Session) error { return nil }
		session := testkit.Value(db.StartSession(time.Minute, noRows))
		synctest.Wait()
		table := db.With(session).Tunnel
		for _, step := range []struct{ address, want string }{{"a:80", "a:80"}, {"ftp://b", "a:80"}, {"c:80", "c:80"}} {
			_, err := table.Put(ctx, &tunnelsv1.Tunnel{Service: "web", Node: "e1", Address: step.address})
			if got := p.of("web"); len(got) != 1 || got[0].target.Host != step.want {
				t.Fatalf("after a put of %s (error %v), the tunnels are %v", step.address, err, got)
			}
		}
		testkit.Must(t, table.Delete(ctx, tunnelsv1fold.TunnelKey{Service: "web", Node: "e1"}))
		if got := p.of("web"); len(got) != 0 {
			t.Errorf("after the delete, the tunnels are %v", got)
		}
	})
}
