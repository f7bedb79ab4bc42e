package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"time"

	"github.com/typedfold/fold/client"
)

// appendOnce stores a record whose body is unique. next is the tail from before the first attempt.
func appendOnce(ctx context.Context, c *client.Client, addr string, next uint64, record client.Record) error {
	for {
		_, err := c.AppendMatch(ctx, addr, next, record)
		switch {
		case errors.As(err, new(*client.SequenceError)):
			for rec, err := range c.Read(ctx, addr, client.ReadOptions{SeqNum: next}) {
				if err != nil || bytes.Equal(rec.Body, record.Body) {
					return err // nil if an earlier attempt is stored
				}
				next = rec.SeqNum + 1
			}
		case ctx.Err() == nil && (errors.Is(err, client.ErrOutcomeUnknown) || errors.Is(err, client.ErrUnavailable)):
			pause() // sleeps for a random time of up to a second
		default:
			return err
		}
	}
}

func pause() {
	// Real time: it only spaces the attempts.
	time.Sleep(rand.N(time.Second))
}

// A record is stored once, however often its append is repeated.
func Example_retry() {
	url, end := exampleServer()
	defer end()
	ctx := context.Background()
	c, err := client.New(url)
	if err != nil {
		log.Fatal(err)
	}
	const addr = "nova://example/payments"
	if err := c.CreateStream(ctx, addr, client.StreamConfig{}); err != nil {
		log.Fatal(err)
	}
	tail, err := c.Tail(ctx, addr)
	if err != nil {
		log.Fatal(err)
	}
	for range 2 {
		fmt.Println(appendOnce(ctx, c, addr, tail.SeqNum, client.Record{Body: []byte("payment 7")}))
	}
	for rec, err := range c.Read(ctx, addr, client.ReadOptions{}) {
		fmt.Println(rec.SeqNum, string(rec.Body), err)
	}
	// Output:
	// <nil>
	// <nil>
	// 0 payment 7 <nil>
}
