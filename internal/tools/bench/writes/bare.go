package main

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/internal/tools/bench/synthetic"
)

// bareBucket is a bucket that no node follows.
const bareBucket = "bare"

// bareBatches sends both messages of a batch at once, and waits for the answer to the second.
func bareBatches(nc *nats.Conn) kind {
	message := func(id, position string) *nats.Msg {
		key, row := rule(serial.Add(1))
		return &nats.Msg{
			Subject: "$KV." + bareBucket + "." + key.String(),
			Header:  nats.Header{"Nats-Batch-Id": {id}, "Nats-Batch-Sequence": {position}},
			Data:    rig.Must(proto.Marshal(row)),
		}
	}
	commit := func(ctx context.Context, _ int) error {
		id := fmt.Sprint(serial.Add(1))
		if err := nc.PublishMsg(message(id, "1")); err != nil {
			return err
		}
		last := message(id, "2")
		last.Header.Set("Nats-Batch-Commit", "1")
		reply, err := nc.RequestMsgWithContext(ctx, last)
		if err != nil {
			return err
		}
		var ack struct{ Count int }
		if json.Unmarshal(reply.Data, &ack) != nil || ack.Count != 2 {
			return fmt.Errorf("the server answered %s", reply.Data)
		}
		return nil
	}
	return kind{"Batches of two rows, bare nats.go without a follower", func(int) write { return commit }}
}

// writeBeside puts rows at the rate of -beside until stop is called. It does not wait for each, and has no added delay.
func writeBeside(url string, newRow func() (fmt.Stringer, proto.Message)) (stop func()) {
	b := synthetic.OpenBucket(url, bucket)
	stopping := make(chan struct{})
	go func() {
		began := time.Now()
		for sent := 1; ; sent++ {
			b.Put(newRow())
			due := began.Add(time.Duration(sent) * time.Second / time.Duration(*beside))
			select {
			case stopping <- struct{}{}:
				return
			case <-time.After(time.Until(due)):
			}
		}
	}()
	return func() {
		<-stopping
		b.Flush()
		b.Close()
	}
}
