package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/nats-io/nuid"
	"github.com/spf13/cobra"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nova"
)

type benchFlags struct {
	clientFlags
	batches, size, per, flight int
	match, memory              bool
	replicas                   uint32
	duration                   time.Duration
}

// benchResult is the result of nova bench.
type benchResult struct {
	Addr    string `json:"addr"`
	Match   bool   `json:"match"`
	Records int    `json:"records"`
	Batches int    `json:"batches"`
	// Size is the size of a record in bytes.
	Size     int `json:"size"`
	InFlight int `json:"in_flight"`
	// Seconds is the time from the first submit to the last acknowledgment.
	Seconds          float64 `json:"seconds"`
	RecordsPerSecond float64 `json:"records_per_second"`
	BytesPerSecond   float64 `json:"bytes_per_second"`
	// Latency is the time from a batch's submit to its acknowledgment, in microseconds.
	Latency latencies `json:"latency_micros"`
}

type latencies struct {
	P50  int64 `json:"p50"`
	P90  int64 `json:"p90"`
	P99  int64 `json:"p99"`
	P999 int64 `json:"p999"`
	Max  int64 `json:"max"`
}

func (p *program) benchVerb() *cobra.Command {
	var f benchFlags
	c := &cobra.Command{
		Use:   "bench [ADDR]",
		Short: "Measure the throughput and latency of appends",
		Long: `Append batches with one producer and measure throughput and latency.

Without an address, bench creates a temporary stream in the namespace bench. With one, the records remain in that stream.
Batches may be merged, as with any producer, unless --match makes them conditional.`,
		Args: cli.Args(0, 1, "at most one address"),
		RunE: func(c *cobra.Command, args []string) (err error) {
			cl, err := f.client(p)
			if err != nil {
				return err
			}
			if err := f.validate(); err != nil {
				return err
			}
			addr := ""
			if len(args) > 0 {
				if c.Flags().Changed("replicas") || f.memory {
					fmt.Fprintln(p.Stderr, "nova: --replicas and --memory have no effect on a stream that exists")
				}
				addr = args[0]
			} else {
				addr = "nova://bench/" + nuid.Next()
				s := client.StreamConfig{Replicas: f.replicas, Memory: f.memory}
				if err := cl.CreateStream(c.Context(), addr, s); err != nil {
					return err
				}
				defer func() {
					late, cancel := withGrace(c.Context())
					defer cancel()
					err = errors.Join(err, cl.DeleteStream(late, addr))
				}()
			}
			b, err := f.run(c.Context(), cl, addr)
			if err != nil {
				return err
			}
			p.Print(b, b.text)
			return nil
		},
	}
	f.add(c)
	fl := c.Flags()
	fl.IntVar(&f.batches, "batches", 20_000, "stop after this many `batches`")
	fl.DurationVar(&f.duration, "duration", 10*time.Second, "stop after this time")
	fl.IntVar(&f.per, "per-batch", 10, "`records` per batch")
	fl.IntVar(&f.size, "size", 128, "`bytes` per record")
	fl.IntVar(&f.flight, "in-flight", 64, "maximum unacknowledged `batches`; 1 waits for each")
	fl.BoolVar(&f.match, "match", false, "use conditional appends")
	fl.Uint32Var(&f.replicas, "replicas", 1, "replicas of the temporary stream")
	fl.BoolVar(&f.memory, "memory", false, "store the temporary stream in memory")
	return c
}

func (f *benchFlags) validate() error {
	switch {
	case f.batches < 1 || f.per < 1 || f.flight < 1 || f.size < 0 || f.duration <= 0:
		return cli.Usage("", "--batches, --per-batch, --in-flight and --duration must be positive, and --size must not be negative")
	case f.per > nova.MaxBatchRecords || f.per*(f.size+nova.RecordBytes) > nova.MaxBatchBytes:
		return cli.Usage("", "a batch has at most %d records and %d bytes, including 8 bytes of overhead per record", nova.MaxBatchRecords, nova.MaxBatchBytes)
	}
	return nil
}

// pendingBatch is an unacknowledged batch.
type pendingBatch struct {
	t     *client.Ticket
	began time.Time
}

// run submits batches while a second goroutine collects their results in order.
func (f *benchFlags) run(ctx context.Context, cl *client.Client, addr string) (b benchResult, err error) {
	opening, cancel := within(ctx, f.timeout)
	defer cancel()
	tail, err := cl.Tail(opening, addr)
	if err != nil {
		return b, err
	}
	p, err := cl.OpenStream(opening, addr)
	if err != nil {
		return b, err
	}
	late, cancelLate := withGrace(ctx)
	defer cancelLate()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	flight, room := make(chan pendingBatch, f.flight), make(chan struct{}, f.flight)
	took := make([]time.Duration, 0, min(f.batches, 1<<20))
	done := make(chan error, 1)
	go func() {
		var failed error
		for one := range flight {
			waiting, cancel := within(ctx, f.timeout)
			_, err := one.t.Wait(waiting)
			took = append(took, time.Since(one.began))
			cancel()
			<-room
			if err != nil && failed == nil {
				failed = err
				stop(err)
			}
		}
		done <- failed
	}()
	began := time.Now()
	f.submit(ctx, p, tail.SeqNum, flight, room)
	close(flight)
	err = <-done
	seconds := time.Since(began).Seconds()
	closing, cancelClose := within(late, f.timeout)
	defer cancelClose()
	if err = errors.Join(err, p.Close(closing)); err != nil {
		return b, err
	}
	if len(took) == 0 {
		if ctx.Err() != nil {
			return b, errInterrupted
		}
		return b, &cli.Error{Code: cli.ExitFailed, Err: fmt.Errorf("no batch was appended within %v", f.duration), Advice: "use a longer --duration"}
	}
	return f.sum(addr, took, seconds), nil
}

func (f *benchFlags) submit(ctx context.Context, p *client.Producer, next uint64, flight chan<- pendingBatch, room chan<- struct{}) {
	bodies := make([][]byte, f.per)
	for i := range bodies {
		bodies[i] = make([]byte, f.size)
	}
	records, end := client.Bodies(bodies...), time.Now().Add(f.duration)
	for range f.batches {
		select {
		case room <- struct{}{}:
		case <-ctx.Done():
			return
		}
		now := time.Now()
		if now.After(end) {
			return
		}
		one := pendingBatch{began: now}
		if f.match {
			one.t = p.SubmitMatch(ctx, next, records...)
		} else {
			one.t = p.Submit(ctx, records...)
		}
		next += uint64(f.per)
		flight <- one
	}
}

func (f *benchFlags) sum(addr string, took []time.Duration, seconds float64) benchResult {
	slices.Sort(took)
	at := func(q float64) int64 { return took[min(int(q*float64(len(took))), len(took)-1)].Microseconds() }
	records := len(took) * f.per
	b := benchResult{
		Addr: addr, Match: f.match, Records: records, Batches: len(took), Size: f.size, InFlight: f.flight, Seconds: seconds,
		RecordsPerSecond: float64(records) / seconds, BytesPerSecond: float64(records*f.size) / seconds,
	}
	b.Latency = latencies{P50: at(.5), P90: at(.9), P99: at(.99), P999: at(.999), Max: at(1)}
	return b
}

func (b *benchResult) text(w io.Writer) {
	kind := "append"
	if b.Match {
		kind = "append with match"
	}
	fmt.Fprintf(w, "%s: %s of %d bytes in %d batches, %d in flight, in %.2f s\n\n", kind, records(uint64(b.Records)), b.Size, b.Batches, b.InFlight, b.Seconds)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	cli.Line(t, "records a second", fmt.Sprintf("%.0f", b.RecordsPerSecond))
	cli.Line(t, "MB a second", fmt.Sprintf("%.2f", b.BytesPerSecond/1e6))
	for _, l := range []struct {
		name   string
		micros int64
	}{{"p50", b.Latency.P50}, {"p90", b.Latency.P90}, {"p99", b.Latency.P99}, {"p99.9", b.Latency.P999}, {"max", b.Latency.Max}} {
		cli.Line(t, l.name, (time.Duration(l.micros) * time.Microsecond).String())
	}
	_ = t.Flush() // to a buffer
}
