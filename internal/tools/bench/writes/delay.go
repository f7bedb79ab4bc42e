package main

import (
	"bytes"
	"context"
	"net"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/tools/bench/rig"
)

// connect connects to a server, through a proxy if -rtt is set. The proxy lasts until the program ends.
func connect(url string) *nats.Conn {
	if *rtt > 0 {
		proxy := rig.Must(net.Listen("tcp", "127.0.0.1:0"))
		go serveDelayed(proxy, strings.TrimPrefix(url, "nats://"))
		url = "nats://" + proxy.Addr().String()
	}
	return rig.Must(fold.Connect(context.Background(), url))
}

func serveDelayed(proxy net.Listener, address string) {
	for {
		client := rig.Must(proxy.Accept())
		server := rig.Must(net.Dial("tcp", address))
		go copyDelayed(server, client, *rtt/2)
		go copyDelayed(client, server, *rtt/2)
	}
}

// copyDelayed passes on all bytes after a delay. It reads on meanwhile, so it does not limit the rate.
func copyDelayed(to, from net.Conn, delay time.Duration) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 1<<16)
	go func() {
		defer to.Close()
		for c := range chunks {
			time.Sleep(time.Until(c.due))
			_, _ = to.Write(c.data) // the other direction sees a closed connection, and ends this one
		}
	}()
	defer close(chunks)
	buffer := make([]byte, 64<<10)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		chunks <- chunk{bytes.Clone(buffer[:n]), time.Now().Add(delay)}
	}
}
