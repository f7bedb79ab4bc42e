package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/typedfold/fold/client"
)

// checkpoint is where a consumer goes on.
type checkpoint struct {
	Next      uint64
	Timestamp int64
}

// handler stores the result of a record together with the checkpoint after it.
type handler func(client.SequencedRecord, checkpoint) error

// consume follows the stream from a checkpoint.
func consume(ctx context.Context, c *client.Client, addr string, saved checkpoint, handle handler) error {
	from := client.ReadOptions{SeqNum: saved.Next, PreviousTimestamp: saved.Timestamp, Follow: true}
	for rec, err := range c.Read(ctx, addr, from) {
		if err != nil {
			return err // client.ErrHistoryChanged if the stream has lost the checkpoint's record
		}
		if err := handle(rec, checkpoint{Next: rec.SeqNum + 1, Timestamp: rec.Timestamp}); err != nil {
			return err
		}
	}
	return nil
}

// A consumer stops after each record, and resumes from its checkpoint.
func Example_checkpoint() {
	url, end := exampleServer()
	defer end()
	ctx := context.Background()
	c, err := client.New(url)
	if err != nil {
		log.Fatal(err)
	}
	const addr = "nova://example/consumed"
	if err := c.CreateStream(ctx, addr, client.StreamConfig{}); err != nil {
		log.Fatal(err)
	}
	if _, err := c.Append(ctx, addr, client.Bodies([]byte("one"), []byte("two"))...); err != nil {
		log.Fatal(err)
	}
	var saved checkpoint
	for range 2 {
		fmt.Println(consume(ctx, c, addr, saved, func(rec client.SequencedRecord, after checkpoint) error {
			saved = after
			return errors.New("stopped after " + string(rec.Body))
		}))
	}
	// Output:
	// stopped after one
	// stopped after two
}
