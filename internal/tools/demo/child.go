package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/runtime"
)

// message is one line of a router process's stdout.
type message struct {
	// Type is ready, progress, hydrated, holding, held, digest or reverted.
	Type string `json:"type"`
	// Address takes requests (ready).
	Address string `json:"address,omitempty"`
	// Resumed is the cursor that the store was opened with (ready).
	Resumed uint64 `json:"resumed,omitempty"`
	// Applied and Durable are the cursors of the last commit.
	Applied uint64 `json:"applied,omitempty"`
	Durable uint64 `json:"durable,omitempty"`
	// Updates counts those committed since the start, Replayed those of them that were not after Resumed, and Back the
	// commits whose cursor was before the one before.
	Updates  uint64 `json:"updates,omitempty"`
	Replayed uint64 `json:"replayed,omitempty"`
	Back     uint64 `json:"back,omitempty"`
	// First and Last are the revisions of the batch that is held (held).
	First uint64 `json:"first,omitempty"`
	Last  uint64 `json:"last,omitempty"`
	// Digest is over the whole fold, Rows the number of routes in it (digest) or of those that were restored (reverted).
	Digest string `json:"digest,omitempty"`
	Rows   uint64 `json:"rows,omitempty"`
}

// Commands are the lines of a router process's stdin; its end asks for an orderly shutdown.
const (
	commandHold   = "hold"   // stop in the middle of the next batch, and say so before (holding) and then (held)
	commandDigest = "digest" // answer with a digest
	commandRevert = "revert" // revert the routes to the revision that follows
)

const progressEvery = 20 * time.Millisecond

// child is a router process.
type child struct {
	mu  sync.Mutex // guards out
	out *json.Encoder

	db               *fold.DB[routesv1fold.EdgeTables]
	opened           chan struct{} // closed once resumed is set
	resumed          uint64
	hold             atomic.Bool
	applied, durable atomic.Uint64
	replayed, back   atomic.Uint64
}

func (c *child) send(m message) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.Encode(m)
}

func (c *child) progress(kind string) message {
	s := c.db.Status()
	return message{Type: kind, Applied: s.Applied, Durable: s.Durable, Updates: s.Updates, Replayed: c.replayed.Load(), Back: c.back.Load()}
}

// apply is the router's hook. It rejects a route whose origin has no port. When asked to, it stops a batch before its commit.
func (c *child) apply(ctx context.Context, events []routesv1fold.RouteEvent) (err error) {
	<-c.opened
	if c.hold.Load() {
		held := c.progress("held")
		held.First, held.Last = events[0].Rev.Seq(), events[len(events)-1].Rev.Seq()
		if err := c.send(held); err != nil {
			return err
		}
		<-ctx.Done() // the kill comes first
		return ctx.Err()
	}
	for _, e := range events {
		if e.Rev.Seq() <= c.resumed {
			c.replayed.Add(1)
		}
		if _, _, bad := net.SplitHostPort(e.New.GetOrigin()); e.New != nil && bad != nil {
			err = errors.Join(err, fold.Reject(e, errors.New("the origin has no port")))
		}
	}
	return err
}

// ServeHTTP answers /TENANT/DOMAIN with the route's origin.
func (c *child) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	tenant, domain, _ := strings.Cut(r.URL.Path[1:], "/")
	route, _ := c.db.Tables.Route.Peek(routesv1fold.RouteKey{Tenant: tenant, Domain: domain})
	_, _ = io.WriteString(w, route.GetOrigin())
}

func runChild(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) (err error) {
	fs := flag.NewFlagSet(childCommand, flag.ContinueOnError)
	fs.SetOutput(stderr)
	server, dir := fs.String("server", "", "NATS URL"), fs.String("dir", "", "folder of the fold")
	verbose := fs.Bool("verbose", false, "log")
	if err := fs.Parse(args); err != nil {
		return err
	}
	log := newLogger(stderr, *verbose)
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	nc, err := fold.Connect(ctx, *server)
	if err != nil {
		return err
	}
	defer nc.Close()
	c := &child{out: json.NewEncoder(stdout), opened: make(chan struct{})}
	if err := c.open(ctx, nc, *dir, log); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.db.Close()) }()
	front := httpFront{h: c}
	if err := front.listen(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, front.srv.Close()) }()
	if err := c.send(message{Type: "ready", Address: front.addr, Resumed: c.resumed}); err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() { c.report(ctx, stop) })
	wg.Go(func() {
		if c.db.WaitHydrated(ctx) == nil {
			_ = c.send(c.progress("hydrated")) // if the parent is gone, report ends the process
		}
	})
	return c.obey(ctx, stdin)
}

func newLogger(out io.Writer, verbose bool) *slog.Logger {
	if !verbose {
		out = io.Discard
	}
	return slog.New(slog.NewTextHandler(out, nil))
}

// open opens the routes. A restart returns at once, and the hook waits until the cursor on disk has been read.
func (c *child) open(ctx context.Context, nc *nats.Conn, dir string, log *slog.Logger) (err error) {
	_, absent := os.Stat(dir)
	if absent != nil {
		close(c.opened)
	}
	c.db, err = fold.Open(ctx, nc, dir, routesv1fold.Edge,
		fold.Join(filepath.Base(dir), nil), fold.Logger(log), fold.StartAtOnce(),
		fold.Resident(routesv1fold.RouteDesc), fold.Hooks(routesv1fold.RouteDesc, nil, c.apply),
		func(cfg *fold.Config) { cfg.OnApplied = c.onApplied })
	if absent == nil {
		if err == nil {
			c.resumed = c.db.Cursor().Revision()
		}
		close(c.opened)
	}
	return err
}

func (c *child) onApplied(a runtime.Applied) {
	if a.Cursor.Revision() < c.applied.Load() || a.Durable.Revision() < c.durable.Load() {
		c.back.Add(1)
	}
	c.applied.Store(a.Cursor.Revision())
	c.durable.Store(a.Durable.Revision())
}

// report sends the fold's progress until ctx is done or the parent stops reading.
func (c *child) report(ctx context.Context, stop func()) {
	t := time.NewTicker(progressEvery)
	defer t.Stop()
	var last message
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		m := c.progress("progress")
		if m == last {
			continue
		}
		if c.send(m) != nil {
			stop()
			return
		}
		last = m
	}
}

// obey carries out the parent's commands until it closes stdin.
func (c *child) obey(ctx context.Context, stdin io.Reader) error {
	lines := bufio.NewScanner(stdin)
	for lines.Scan() && ctx.Err() == nil {
		var m message
		var err error
		switch command, argument, _ := strings.Cut(lines.Text(), " "); command {
		case commandHold:
			c.hold.Store(true)
			m.Type = "holding"
		case commandDigest:
			m, err = c.digest(ctx)
		case commandRevert:
			m, err = c.revert(ctx, argument)
		}
		if err != nil {
			return err
		}
		if err := c.send(m); err != nil {
			return err
		}
	}
	return lines.Err()
}

func (c *child) revert(ctx context.Context, revision string) (message, error) {
	to, err := strconv.ParseUint(revision, 10, 64)
	if err != nil {
		return message{}, err
	}
	r, err := c.db.Tables.Route.Revert(ctx, routesv1fold.RouteAll(), fold.RevertOptions{ToRevision: runtime.Seq(to)})
	return message{Type: "reverted", Rows: uint64(len(r.Restored))}, err
}

func (c *child) digest(ctx context.Context) (m message, err error) {
	snap, err := c.db.Snapshot()
	if err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	d, err := snap.Digest(ctx)
	if err != nil {
		return m, err
	}
	rows, err := c.db.At(snap).Route.Count(ctx, routesv1fold.RouteAll())
	if err != nil {
		return m, err
	}
	return message{Type: "digest", Applied: snap.Cursor().Revision(), Digest: d.String(), Rows: rows}, nil
}

// httpFront is a listener on a free port of the loopback.
type httpFront struct {
	h    http.Handler
	addr string
	srv  *http.Server
}

func (f *httpFront) listen() error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	f.addr = l.Addr().String()
	f.srv = &http.Server{Handler: f.h, ReadHeaderTimeout: time.Minute}
	go func() { _ = f.srv.Serve(l) }() // ends by Close; requests show any other end
	return nil
}
