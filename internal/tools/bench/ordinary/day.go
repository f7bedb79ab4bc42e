package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/tools/bench/ordinary/script"
)

// day takes one program through an ordinary day, on a server of its own.
type day struct {
	program, url, store string
	rows                int
	js                  jetstream.JetStream

	process *process
	logged  bytes.Buffer
	version int // of the rows that were written last
	figures []figure
}

func measureDay(ctx context.Context, program string, rows int) (_ []figure, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "fold-ordinary-*")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	server, err := natstest.Start(natstest.Options{StoreDir: filepath.Join(dir, "nats")})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, server.Shutdown()) }()
	nc, err := server.Connect()
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	d := &day{program: program, url: server.URL(), store: filepath.Join(dir, "store"), rows: rows}
	if d.js, err = jetstream.New(nc); err != nil {
		return nil, err
	}
	for _, step := range []func(context.Context) error{d.firstStart, d.idle, d.singleUpdates, d.ownWrites, d.restarts} {
		if err := step(ctx); err != nil {
			if d.process != nil {
				d.process.kill()
			}
			return nil, fmt.Errorf("%w\n%s", err, &d.logged)
		}
	}
	d.note("Warnings and errors logged", float64(strings.Count(d.logged.String(), " WARN ")+strings.Count(d.logged.String(), " ERROR ")))
	return d.figures, nil
}

func (d *day) note(name string, value float64) { d.figures = append(d.figures, figure{name, value}) }

func (d *day) origin() string { return fmt.Sprint("10.0.0.1:", d.version) }

// write gives n scattered rows a new origin, and then the last row.
func (d *day) write(ctx context.Context, n int, pause time.Duration) error {
	const stride = 7919 // a prime
	d.version++
	for i := range n + 1 {
		route := &routesv1.Route{Tenant: script.Tenant, Domain: fmt.Sprint("d", i*stride%d.rows), Origin: d.origin(), NodeId: fmt.Sprint("n", i%50)}
		if i == n {
			route.Domain = script.LastDomain
		}
		value, err := proto.Marshal(route)
		if err != nil {
			return err
		}
		if _, err := d.js.PublishAsync("$KV.edge.route."+script.Tenant+"."+route.Domain, value, jetstream.WithStallWait(time.Minute)); err != nil {
			return err
		}
		time.Sleep(pause)
	}
	select {
	case <-d.js.PublishAsyncComplete():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// start writes n rows, starts the program and lets it catch up. It returns the milliseconds until its first read.
func (d *day) start(ctx context.Context, n int) (took float64, err error) {
	if err := d.write(ctx, n, 0); err != nil {
		return 0, err
	}
	began := time.Now()
	if d.process, err = startProcess(ctx, &d.logged, d.program, d.url, d.store); err != nil {
		return 0, err
	}
	took = millisSince(began)
	_, err = d.process.ask(script.Await, d.origin())
	return took, err
}

func (d *day) firstStart(ctx context.Context) error {
	if _, err := d.js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "edge"}); err != nil {
		return err
	}
	took, err := d.start(ctx, d.rows)
	d.note("First start, to the first read, ms", took)
	return err
}

func (d *day) idle(context.Context) error {
	time.Sleep(5 * time.Second) // the work that follows a load ends
	before, err := d.process.usage()
	if err != nil {
		return err
	}
	time.Sleep(10 * time.Second)
	after, err := d.process.usage()
	d.note("Idle: anonymous memory, MB", after.anonymousMB)
	d.note("Idle: CPU in 10 s, ms", after.cpuMillis-before.cpuMillis)
	d.note("Idle: NATS messages in 10 s", after.messages-before.messages)
	d.note("Idle: goroutines", after.goroutines)
	return err
}

func (d *day) singleUpdates(ctx context.Context) error {
	before, err := d.process.usage()
	if err != nil {
		return err
	}
	if err := d.write(ctx, 2000, time.Millisecond); err != nil {
		return err
	}
	if _, err := d.process.ask(script.Await, d.origin()); err != nil {
		return err
	}
	after, err := d.process.usage()
	d.note("CPU for 2,000 single updates, ms", after.cpuMillis-before.cpuMillis)
	return err
}

func (d *day) ownWrites(context.Context) error {
	began := time.Now()
	_, err := d.process.ask(script.Write)
	d.note("1,000 writes, each read back, ms", millisSince(began))
	return err
}

// restarts stops and kills the program. A tenth of the rows change while it is down.
func (d *day) restarts(ctx context.Context) error {
	if err := d.process.stop(); err != nil {
		return err
	}
	took, err := d.start(ctx, d.rows/10)
	if err != nil {
		return err
	}
	d.note("Start after a stop, ms", took)
	var worst float64
	for range 4 {
		d.process.kill()
		if took, err = d.start(ctx, d.rows/10); err != nil {
			return err
		}
		worst = max(worst, took)
	}
	d.note("Start after kill -9, worst of four, ms", worst)
	return d.process.stop()
}

func millisSince(t time.Time) float64 { return time.Since(t).Seconds() * 1000 }
