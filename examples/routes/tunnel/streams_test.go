package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/hashicorp/yamux"
)

func TestAServiceAnswersWhileItReads(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.connect(t, "old", func(w http.ResponseWriter, req *http.Request) {
		_ = http.NewResponseController(w).EnableFullDuplex()
		for lines := bufio.NewScanner(req.Body); lines.Scan(); {
			fmt.Fprint(w, lines.Text())
			w.(http.Flusher).Flush()
		}
	})
	conn := dialRouter(t, s) // send would ask to close the connection, which turns on full duplex too
	fmt.Fprint(conn, "POST / HTTP/1.1\r\nHost: "+shop+"\r\nTransfer-Encoding: chunked\r\n\r\n4\r\none\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	must(t, err)
	fmt.Fprint(conn, "4\r\ntwo\n\r\n0\r\n\r\n")
	if got, want := answer(resp, nil), "200 onetwo"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAnAgentLeavesAnOriginThatDoesNotRead(t *testing.T) {
	t.Parallel()
	origin, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer origin.Close()
	near, far := net.Pipe()
	routerEnd, err := newSession(near, yamux.Client)
	must(t, err)
	agentEnd, err := newSession(far, yamux.Server)
	must(t, err)
	ended := make(chan error, 1)
	go func() { ended <- agent{origin: origin.Addr().String()}.serve(t.Context(), agentEnd) }()

	stream, err := routerEnd.Open()
	must(t, err)
	fmt.Fprint(stream, postHead+"Content-Length: 1000000000000\r\n\r\n")
	for block := make([]byte, 64<<10); err == nil; { // until every buffer on the way is full
		must(t, stream.SetWriteDeadline(time.Now().Add(time.Second)))
		_, err = stream.Write(block)
	}
	must(t, routerEnd.Close())
	_ = receive(t, "the end of the agent's streams", ended)
}

func TestAResponseWithoutALength(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	session := s.connect(t, "old", func(w http.ResponseWriter, req *http.Request) {
		w.Header().Set("Transfer-Encoding", "identity") // the body ends with the connection
		fmt.Fprint(w, "hello")
		w.(http.Flusher).Flush()
		if req.URL.Path == "/endless" {
			<-req.Context().Done()
		}
	})
	s.expect(t, shop, "200 hello")

	resp, err := send(t, http.MethodGet, s.url+"/endless", shop, nil)
	must(t, err)
	defer resp.Body.Close()
	must(t, session.Close())
	if _, err := io.ReadAll(resp.Body); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("without its tunnel, the response ends with %v, want it broken off", err)
	}
}

func TestAnOriginsResetBreaksItsResponseOff(t *testing.T) {
	t.Parallel()
	s, reset := newSite(t), newPause(t)
	s.connect(t, "old", func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.0 200 OK\r\n\r\nhalf")
		reset.hold()
		_ = conn.(*net.TCPConn).SetLinger(0)
	})
	resp, err := send(t, http.MethodGet, s.url, shop, nil)
	must(t, err)
	defer resp.Body.Close()
	reset.resume()
	if _, err := io.ReadAll(resp.Body); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("the response ends with %v, want it broken off", err)
	}
}
