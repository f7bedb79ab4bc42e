package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

type artifactsFlags struct {
	commonFlags
	logFlags
	key string
}

// listing holds the generations under a key: newest first, unreadable ones last.
type listing struct {
	Key string `json:"key"`
	// Log is set if the bucket was queried.
	Log         *logBounds   `json:"log,omitempty"`
	Generations []generation `json:"generations"`
}

type logBounds struct {
	Bucket  string    `json:"bucket"`
	Created time.Time `json:"created"`
	First   uint64    `json:"first,string"`
	Last    uint64    `json:"last,string"`
}

type generation struct {
	Name    string         `json:"name"`
	Current bool           `json:"current"`
	Stored  *time.Time     `json:"stored,omitempty"`
	Age     float64        `json:"age_seconds"` // since it was exported
	Fresh   *bool          `json:"fresh,omitempty"`
	About   *artifactFacts `json:"artifact,omitempty"`
	Error   string         `json:"error,omitempty"`
}

func (p *program) artifactsVerb() *cobra.Command {
	f := &artifactsFlags{}
	c := p.verb("artifacts URL --key KEY", "List the artifacts in an object store",
		`List the artifacts that were published under one --key, newest first. Each of them is called a generation.
With --server or --bucket, also check whether the bucket still has every update after each artifact, so that a node
can resume from it. The exit code is then 1 if a node can resume from none.`,
		1, &f.json, func(ctx context.Context, args []string) error {
			return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error { return p.artifacts(ctx, f, args[0], prog) })
		})
	addKey(c, &f.key)
	f.logFlags.add(c, "the bucket's `name` (default that of the newest artifact, with --server)")
	f.commonFlags.add(c, 5*time.Minute)
	return c
}

func (p *program) artifacts(ctx context.Context, f *artifactsFlags, url string, prog *progress) (err error) {
	t, s, err := f.remote(ctx, p.env, url, f.key, prog)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	prog.step("listing the artifacts")
	all, err := t.Manifests(ctx, protocol.Position{})
	if err != nil {
		return err
	}
	log, err := f.read(ctx, p.env, all, prog)
	if err != nil {
		return err
	}
	if log != nil { // list again, to sort the artifacts of earlier logs last
		if all, err = t.Manifests(ctx, transport.End(*log)); err != nil {
			return err
		}
	}
	l := list(f.key, all, log, time.Now())
	p.printListing(f.json, l)
	if f.asked() && !l.anyFresh() {
		return errReported
	}
	return nil
}

// read returns the log's current state. It returns nil if that was not requested, or if no flag or artifact names the
// bucket.
func (f *artifactsFlags) read(ctx context.Context, env func(string) string, all []transport.Generation, prog *progress) (*kv.LogInfo, error) {
	if len(all) == 0 && f.bucket == "" {
		return nil, nil
	}
	live, err := f.live(ctx, env, all, prog)
	if live == nil || err != nil {
		return nil, err
	}
	defer live.close()
	info, err := live.Live(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the bucket's state: %w", err)
	}
	return &info, nil
}

func list(key string, all []transport.Generation, log *kv.LogInfo, now time.Time) *listing {
	l := &listing{Key: key, Generations: []generation{}}
	if log != nil {
		l.Log = &logBounds{Bucket: log.Bucket, Created: log.Created.UTC(), First: log.First, Last: log.Last}
	}
	for _, g := range all {
		one := generation{Name: g.Name, Current: g.Current, Stored: optionalTime(g.Stored)}
		if g.Err != nil {
			one.Error = g.Err.Error()
			l.Generations = append(l.Generations, one)
			continue
		}
		about := artifactOf(&g.Manifest)
		one.About, one.Age = &about, now.Sub(about.Created).Seconds()
		if log != nil {
			is := fresh(&g.Manifest, *log)
			one.Fresh = &is
		}
		l.Generations = append(l.Generations, one)
	}
	return l
}

func (l *listing) anyFresh() bool {
	for _, g := range l.Generations {
		if g.Fresh != nil && *g.Fresh {
			return true
		}
	}
	return false
}

func (p *program) printListing(json bool, l *listing) {
	if json {
		p.PrintJSON(l)
		return
	}
	if len(l.Generations) == 0 {
		fmt.Fprintf(p.Result, "There are no artifacts under %q.\n", l.Key)
		return
	}
	if l.Log != nil {
		fmt.Fprintf(p.Result, "Bucket %q holds revisions %d to %d.\n\n", l.Log.Bucket, l.Log.First, l.Log.Last)
	}
	t := cli.Table{Width: p.Width, Keys: 1, Favored: []string{"STATE"}}
	t.Add("GENERATION", "CURSOR", "AGE", "BYTES", "BACKEND", "BUCKET", "LOG", "STATE")
	for _, g := range l.Generations {
		if g.About == nil {
			t.Add(orNone(g.Name), "", "", "", "", "", "", "can't be used: "+cli.Cell(g.Error))
			continue
		}
		a := g.About
		t.Add(g.Name, revision(a.Cursor), fmt.Sprint(age(g.Age)), fmt.Sprint(a.Bytes), cli.Cell(a.Backend), orNone(a.Bucket), logText(a.Log), g.state())
	}
	t.Print(p.Result)
}

func revision(c cursorFacts) string {
	if c.Revision == 0 {
		return "none"
	}
	return strconv.FormatUint(c.Revision, 10)
}

func age(seconds float64) time.Duration {
	return time.Duration(seconds * float64(time.Second)).Round(time.Second)
}

func logText(l *logFacts) string {
	if l == nil {
		return "not recorded"
	}
	return stamp(l.Created)
}

func (g *generation) state() string {
	text := ""
	if g.Fresh != nil {
		text = "stale"
		if *g.Fresh {
			text = "fresh"
		}
	}
	if g.Current {
		if text != "" {
			text += ", "
		}
		text += "newest"
	}
	return text
}
