package layouts

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/http"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/server"
)

const events = "nova://demo/events"

// nova returns a client of the run's nova server of that name.
func (r *run) nova(name string) *client.Client {
	return keep(r, name, func() *client.Client {
		config := server.Config{URL: r.url(), Connect: []nats.Option{nats.IgnoreDiscoveredServers()}}
		s, err := server.Open(r.ctx, config, server.Options{Logger: r.log})
		testkit.Must(r.t, err)
		listener := testkit.Value(net.Listen("tcp", "127.0.0.1:0"))
		ended := make(chan error, 1)
		go func() { ended <- s.Serve(listener) }()
		r.closers = append(r.closers, func() error {
			err := s.Shutdown(testkit.Context(r.t))
			if served := <-ended; !errors.Is(served, http.ErrServerClosed) {
				return errors.Join(err, served)
			}
			return err
		})
		return testkit.Value(client.New("http://" + listener.Addr().String()))
	})
}

// measureEvents is measure for the JetStream stream that holds the records.
func (r *run) measureEvents(f func() error) error {
	js := keep(r, "JetStream", func() jetstream.JetStream {
		return r.jetStream(r.entry.URL())
	})
	return r.measureStream(js, "NOVA=demo=events", f)
}

func createStream(r *run) error {
	return r.nova("nova").CreateStream(r.ctx, events, client.StreamConfig{Replicas: uint32(r.replicas())})
}

func appendRecord(r *run) error {
	c := r.nova("nova")
	write := func() error { return errOf(c.Append(r.ctx, events, client.Bodies([]byte("hello"))...)) }
	if err := r.once("first append", write); err != nil {
		return err
	}
	return r.measureEvents(write)
}

// readLast returns an error unless the stream's records from seq on are exactly one with that body.
func (r *run) readLast(c *client.Client, seq uint64, want []byte) error {
	var got [][]byte
	for record, err := range c.Read(r.ctx, events, client.ReadOptions{SeqNum: seq}) {
		if err != nil {
			return err
		}
		got = append(got, record.Body)
	}
	if len(got) != 1 || !bytes.Equal(got[0], want) {
		return fmt.Errorf("read %d records, %.20q; want one, %.20q", len(got), got, want)
	}
	return nil
}

func readRecord(r *run) error {
	c, body := r.nova("nova"), []byte(r.name())
	appended, err := c.Append(r.ctx, events, client.Bodies(body)...)
	if err != nil {
		return err
	}
	return r.measureEvents(func() error { return r.readLast(c, appended.Start.SeqNum, body) })
}

// largeAppend restarts nova after a record near the size limit, which the new server must read to find the tail.
func largeAppend(r *run) error {
	body := bytes.Repeat([]byte("x"), 1_000_000)
	appended, err := r.nova("before").Append(r.ctx, events, client.Bodies(body)...)
	if err := errors.Join(err, r.close()); err != nil {
		return err
	}
	c := r.nova("after")
	if err := r.readLast(c, appended.Start.SeqNum, body); err != nil {
		return err
	}
	return errOf(c.Append(r.ctx, events, client.Bodies([]byte("one more"))...))
}
