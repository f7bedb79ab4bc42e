package router

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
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
