package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/node/heal"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/artifact"
)

// This file has fold confirm for nodes that keep no artifacts, and get the rows from a peer.

// askWait is how long the command offers a store's rows while no node asks for a page.
const askWait = 10 * time.Second

// declareToPeers ends the doubt of a running node, and returns once some node that has no doubt offers the rows.
func (x *confirmRun) declareToPeers(ctx context.Context) error {
	if x.live && (x.LostUpTo != 0 || x.Unconfirmed > 0) {
		if err := x.endReport(ctx, x.LostUpTo); err != nil {
			return err
		}
	}

	x.prog.step("telling the nodes")
	isOffered, err := x.isOfferedWhole(ctx, "", true)
	if err == nil && !isOffered {
		isOffered, err = x.serve(ctx)
	}
	switch {
	case err != nil:
		return err
	case isOffered || x.live:
		x.Outcome = confirmDone
	case x.Outcome != confirmPublished:
		return unconfirmable(x.hintCatchUp(), "no running node has asked for the rows of %s within %v", x.Path, askWait)
	}
	return nil
}

// isOfferedWhole reports whether a node without a doubt offers the rows of the store's scope. It leaves out the one
// with a name.
func (x *confirmRun) isOfferedWhole(ctx context.Context, except string, announces bool) (bool, error) {
	offers, err := x.nodes.Offers(ctx, x.scope, announces)
	isWhole := func(o *kept.Offer) bool { return o.Doubt() == 0 && o.SawEviction && o.Peer != except }
	return slices.ContainsFunc(offers, isWhole), err
}

// serve offers the rows in place of a node that is stopped, or whose NATS user may not. It reports whether any node has
// asked for them.
func (x *confirmRun) serve(ctx context.Context) (wasAsked bool, err error) {
	scratch, err := x.scratchFolder()
	if err != nil {
		return false, err
	}
	stage, err := artifact.NewScratch(scratch)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, stage.Remove()) }()

	x.prog.step("copying the store")
	s, err := x.confirmedCopy(ctx, filepath.Join(stage.Dir(), "copy"))
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	server, err := heal.Serve(ctx, x.nodes, x.bucket, s, x.scope)
	if err != nil {
		return false, err
	}
	defer server.Close()

	x.prog.step("offering the rows to the nodes")
	var sent uint64
	for active := time.Now(); time.Since(active) < askWait; {
		if isTaken, err := x.isOfferedWhole(ctx, server.Name(), true); isTaken || err != nil {
			return isTaken, err
		}
		pages, err := server.Pages()
		if err != nil {
			return false, fmt.Errorf("offer the rows: %w", err)
		}
		if pages > sent {
			sent, active = pages, time.Now()
		}
		if err := backoff.Sleep(ctx, pollInterval); err != nil {
			return false, err
		}
	}
	return sent > 0, nil
}

// givenUp is the result of fold confirm without a directory.
type givenUp struct {
	Bucket  string `json:"bucket"`
	Outcome string `json:"outcome"`
	// Tables has the key patterns whose evicted rows new nodes wait for, and UpTo the last revision that is given up.
	Tables []string `json:"tables"`
	UpTo   uint64   `json:"up_to,string"`
}

// giveRowsUp lets new nodes start without the rows that the bucket has evicted.
func (p *program) giveRowsUp(ctx context.Context, f *confirmFlags, prog *progress) error {
	if f.bucket == "" {
		return cli.Usage("name a node's directory; or, to give up the evicted rows, add --bucket", "missing DIR")
	}

	prog.step("connecting")
	conn, bucket, err := f.bind(ctx, p.env, f.bucket)
	defer func() { _ = conn.Shutdown(context.WithoutCancel(ctx)) }()
	if err != nil {
		return err
	}
	js, err := conn.JetStream()
	if err != nil {
		return err
	}
	log, err := bucket.Info(ctx)
	if err != nil {
		return err
	}
	marked, err := heal.ReadMarked(ctx, js, log)
	if err != nil {
		return err
	}

	result := givenUp{Bucket: f.bucket, Outcome: confirmDryRun, Tables: marked.Tables, UpTo: log.Last}
	if len(result.Tables) == 0 {
		const hint = "a node that waits says why in its log and its status; check --server, and at a site --domain"
		return unconfirmable(hint, "no node has recorded that it keeps evicted rows of bucket %q", f.bucket)
	}
	if !f.dryRun {
		if nobodyToAsk := !f.yes && p.keyboard == nil; nobodyToAsk && !p.JSON {
			fmt.Fprint(p.Stderr, cli.EscapeLines(result.text()))
		}
		if err := p.confirm(ctx, &f.changeFlags, result.text(), prog); err != nil {
			return err
		}
		if err := marked.GiveUp(ctx, result.UpTo); err != nil {
			return err
		}
		result.Outcome = confirmDone
	}
	p.Print(result, func(w io.Writer) { fmt.Fprint(w, result.text()) })
	return nil
}

func (g givenUp) text() string {
	verb := "Gave up"
	if g.Outcome == confirmDryRun {
		verb = "This gives up"
	}
	return fmt.Sprintf("%s the rows up to revision %d that bucket %q has evicted, with keys like %s.\n"+
		"New nodes then start without them, unless a running node offers them, and report that rows may be missing.\n"+
		"To end that report, run fold confirm with the directory of such a node.\n",
		verb, g.UpTo, g.Bucket, cli.Cell(strings.Join(g.Tables, ", ")))
}
