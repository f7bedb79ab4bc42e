package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/yamux"
)

// trickle copies rate bytes a second until slow ends, and then copies at full speed.
func trickle(slow context.Context, dst io.Writer, src io.Reader, rate int64) {
	for slow.Err() == nil {
		if _, err := io.CopyN(dst, src, rate/10); err != nil {
			return
		}
		time.Sleep(100 * time.Millisecond) // Real time: this is the link's rate.
	}
	_, _ = io.Copy(dst, src)
}

// The tests of sessions use the real clock. yamux shares its timers among all sessions, which synctest forbids.
func TestABusyLinkKeepsItsTunnel(t *testing.T) {
	t.Parallel()
	var directions sync.WaitGroup
	for _, method := range []string{http.MethodGet, http.MethodPut} {
		directions.Go(func() { t.Run(method, func(t *testing.T) { transferOverABusyLink(t, method) }) })
	}
	directions.Wait()
}

// transferOverABusyLink fills one direction for longer than maxSilence. The other one carries little but pings.
func transferOverABusyLink(t *testing.T, method string) {
	body := strings.Repeat("x", 64<<10)
	origin := listen(t, func(w http.ResponseWriter, req *http.Request) {
		if req.Method == http.MethodGet {
			fmt.Fprint(w, body)
			return
		}
		got, _ := io.ReadAll(req.Body)
		_, _ = w.Write(got)
	})

	slow, cancel := context.WithTimeout(t.Context(), maxSilence+2*pingInterval)
	defer cancel()
	routerEnd, near := net.Pipe()
	far, agentEnd := net.Pipe()
	full, free := near, far // the sources of the two directions
	if method == http.MethodGet {
		full, free = far, near
	}
	go func() { trickle(slow, free, full, 1000); _ = free.Close() }()
	go func() { _, _ = io.Copy(full, free); _ = full.Close() }()
	go func() {
		_, _ = io.ReadFull(agentEnd, make([]byte, len(upgradeAnswer)))
		session, _ := newSession(agentEnd, yamux.Server)
		_ = agent{origin: origin}.serve(t.Context(), session)
	}()
	tunnel, err := upgrade(routerEnd)
	must(t, err)
	defer tunnel.session.Close()
	url := "http://" + listen(t, tunnel.proxy.ServeHTTP)

	var transfers sync.WaitGroup
	for range 40 {
		transfers.Go(func() {
			var upload io.Reader
			if method == http.MethodPut {
				upload = strings.NewReader(body)
			}
			if got := answer(send(t, method, url, shop, upload)); got != "200 "+body {
				t.Errorf("a transfer ends with %.80q", got)
			}
		})
	}
	transfers.Wait()
}

func TestAnAgentLeavesAFrozenRouter(t *testing.T) {
	t.Parallel()
	router := listen(t, func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		fmt.Fprint(conn, upgradeAnswer)
		<-t.Context().Done()
	})
	a := agent{router: "http://" + router, host: shop}
	session, err := a.dial(t.Context())
	must(t, err)
	if err := a.serve(bounded(t), session); !errors.Is(err, errSilent) {
		t.Errorf("the tunnel ends with %v, want %v", err, errSilent)
	}
}

func TestOnlySilenceClosesAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const bytes, gap = 100, maxSilence - time.Second
		near, far := net.Pipe()
		go func() {
			for range bytes {
				<-time.After(gap)
				fmt.Fprint(far, "x")
			}
		}()
		start := time.Now()
		n, err := io.Copy(io.Discard, &watchedConn{ReadWriteCloser: near})
		if took := time.Since(start); n != bytes || !errors.Is(err, errSilent) || took != bytes*gap+maxSilence {
			t.Errorf("after %v and %d bytes, the connection ends with %v", took, n, err)
		}
	})
}
