package main

import (
	"context"
	"io"
	"time"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/nova"
)

// inputRecord is a record, and the number of its line.
type inputRecord struct {
	client.Record
	line uint64
}

// input delivers the records of a recordReader on a channel.
type input struct {
	records <-chan inputRecord // closed at the end
	err     error              // nil at EOF; valid once records is closed
}

// readAll reads in the background until the input ends or ctx is done. A blocked read is abandoned.
func readAll(ctx context.Context, r *recordReader) *input {
	records := make(chan inputRecord, 256)
	in := &input{records: records}
	go func() {
		defer close(records)
		for {
			rec, err := r.next()
			if err != nil {
				if err != io.EOF { // an error that only wraps it is not the end
					in.err = err
				}
				return
			}
			select {
			case records <- inputRecord{rec, r.lines}:
			case <-ctx.Done():
				in.err = ctx.Err()
				return
			}
		}
	}()
	return in
}

// batcher cuts an input into batches.
type batcher struct {
	in      *input
	bytes   int // of a batch of several records
	linger  time.Duration
	lingers bool         // a batch that is not full is sent after linger; else only when the input ends
	partial bool         // the records before a bad line are returned before its error
	held    *inputRecord // a record that did not fit into the previous batch
}

// next returns the next batch, or none at the end of the input.
func (b *batcher) next(ctx context.Context) (batch []inputRecord, err error) {
	size := 0
	var late <-chan time.Time
	add := func(rec inputRecord) {
		if batch = append(batch, rec); len(batch) == 1 && b.lingers {
			late = time.After(b.linger)
		}
	}
	if b.held != nil {
		size = b.held.Bytes()
		add(*b.held)
		b.held = nil
	}
	for {
		select {
		case rec, ok := <-b.in.records:
			if !ok {
				if b.in.err != nil && (!b.partial || len(batch) == 0) {
					return nil, b.in.err
				}
				return batch, nil
			}
			if size += rec.Bytes(); len(batch) == nova.MaxBatchRecords || len(batch) > 0 && size > b.bytes {
				b.held = &rec
				return batch, nil
			}
			add(rec)
		case <-late:
			return batch, nil
		case <-ctx.Done():
			return nil, errInterrupted
		}
	}
}
