package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/protocol"
)

type importFlags struct {
	commonFlags
	logFlags
	key, generation, to string
}

// imported is the result of fold import.
type imported struct {
	From     string        `json:"from"`
	To       string        `json:"to"`
	Artifact artifactFacts `json:"artifact"`
	// Refused lists the newer generations that were unusable.
	Refused []string `json:"refused,omitempty"`
}

func (p *program) importVerb() *cobra.Command {
	f := &importFlags{}
	c := p.verb("import DIR|URL --to DIR", "Create a node's store from an artifact",
		`Verify an artifact, and create the store of a new node from it. A failure leaves nothing at the destination.
From an object store, the command imports the newest valid generation. With --server or --bucket, it imports the newest
one after which the bucket still has every update, so that a node can resume from it.

--generation skips the check that a node can resume from the artifact.`,
		1, &f.json, func(ctx context.Context, args []string) error {
			return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error { return p.importFrom(ctx, f, args[0], prog) })
		})
	c.Flags().StringVar(&f.to, "to", "", "the `folder` of the new store, which must be absent or empty")
	addKey(c, &f.key)
	c.Flags().StringVar(&f.generation, "generation", "", "`name` of the generation to import instead of the newest")
	f.logFlags.add(c, "`name` of the bucket that must still hold every update after the artifact (default that of the newest artifact, with --server)")
	f.commonFlags.add(c, time.Hour)
	return c
}

func (p *program) importFrom(ctx context.Context, f *importFlags, from string, prog *progress) error {
	if f.to == "" {
		return cli.Usage("name the folder of the new store", "--to is missing")
	}
	if err := checkFolders(f.to); err != nil {
		return err
	}
	if f.generation != "" && (f.bucket != "" || f.asked() && !inNATS(from)) {
		return cli.Usage("leave out --bucket, --context and --server", "--generation imports that generation without checking the bucket")
	}
	heir := fileowner.HeirOf(f.to)
	done, err := f.take(ctx, p.env, from, prog)
	if err != nil {
		return err
	}
	p.handOver(heir, f.to)
	if f.json {
		p.PrintJSON(done)
		return nil
	}
	fmt.Fprintf(p.Result, "The artifact %s of %s, at cursor %s, is now the store in %s.\n", done.Artifact.Name, bucketText(done.Artifact.Bucket), done.Artifact.Cursor, f.to)
	if a := done.Artifact; a.Schema < 3 {
		fmt.Fprintf(p.Result, "This store records no bucket or scope. Start its node with those of the exporter "+
			"(scope: %s).\n", orNone(a.Scope))
	}
	for _, r := range done.Refused {
		fmt.Fprintf(p.Result, "not taken: %s\n", cli.Cell(r))
	}
	return nil
}

func (f *importFlags) take(ctx context.Context, env func(string) string, from string, prog *progress) (done imported, err error) {
	if isURL(from) {
		return f.takeRemote(ctx, env, from, prog)
	}
	if f.key != "" || f.generation != "" || f.asked() {
		return done, cli.Usage("leave out --key, --generation, --bucket, --context and --server", "%s is a folder, which is imported as it is", from)
	}
	prog.step("importing")
	m, err := artifact.Import(ctx, from, f.to, anyStoreKind())
	return imported{From: from, To: f.to, Artifact: artifactOf(&m)}, err
}

func (f *importFlags) takeRemote(ctx context.Context, env func(string) string, url string, prog *progress) (done imported, err error) {
	t, s, err := f.remote(ctx, env, url, f.key, prog)
	if err != nil {
		return done, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	done = imported{From: objects.RedactURL(url), To: f.to}
	prog.step("listing the artifacts")
	all, err := t.Manifests(ctx, protocol.Position{})
	if err != nil {
		return done, err
	}
	var m artifact.Manifest
	switch {
	case f.generation != "":
		m, err = f.takeNamed(ctx, t, prog)
	case f.asked() && (f.bucket != "" || len(all) > 0):
		m, err = f.takeFollowed(ctx, env, t, all, prog)
	default:
		m, done.Refused, err = takeNewest(ctx, t, all, f, prog)
	}
	done.Artifact = artifactOf(&m)
	return done, err
}

func (f *importFlags) takeNamed(ctx context.Context, t *transport.Transport, prog *progress) (artifact.Manifest, error) {
	g, err := findGeneration(ctx, t, f.key, f.generation)
	if err != nil {
		return g.Manifest, err
	}
	prog.step("importing " + g.Name)
	return g.Manifest, t.Import(ctx, g.Manifest, f.to, anyStoreKind())
}

func (f *importFlags) takeFollowed(ctx context.Context, env func(string) string, t *transport.Transport, all []transport.Generation, prog *progress) (artifact.Manifest, error) {
	live, err := f.live(ctx, env, all, prog)
	if err != nil {
		return artifact.Manifest{}, err
	}
	defer live.close()
	prog.step("importing")
	return t.Bootstrap(ctx, f.to, live.Live, anyStoreKind())
}

// bucketOf returns the bucket of the newest artifact that records one.
func bucketOf(all []transport.Generation) string {
	for _, g := range all {
		if g.Err == nil && g.Manifest.Bucket != "" {
			return g.Manifest.Bucket
		}
	}
	return ""
}

// takeNewest imports the newest valid generation.
func takeNewest(ctx context.Context, t *transport.Transport, all []transport.Generation, f *importFlags, prog *progress) (m artifact.Manifest, refused []string, err error) {
	for _, g := range all {
		if err = g.Err; err == nil {
			prog.step("importing " + g.Name)
			err = t.Import(ctx, g.Manifest, f.to, anyStoreKind())
		}
		if err == nil {
			return g.Manifest, refused, nil
		}
		if !errors.Is(err, artifact.ErrInvalid) && !errors.Is(err, transport.ErrGone) {
			return m, refused, err
		}
		refused = append(refused, err.Error())
	}
	text := fmt.Sprintf("there is no artifact under %q", f.key)
	if len(refused) > 0 {
		text = fmt.Sprintf("no artifact under %q is valid: %s", f.key, strings.Join(refused, "; "))
	}
	return m, refused, &cli.Error{Code: cli.ExitFailed, Err: errors.New(text),
		Advice: "with the same URL and key, fold artifacts lists the generations; a running node can export a new one"}
}
