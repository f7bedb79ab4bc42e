package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

type exportFlags struct {
	commonFlags
	logFlags
	store, to, publish, key, scratch string
	nonAtomic, incomplete            bool
}

// exported is the result of fold export.
type exported struct {
	To        string        `json:"to,omitempty"`
	Artifact  artifactFacts `json:"artifact"`
	Published *published    `json:"published,omitempty"`
}

type published struct {
	URL string `json:"url"`
	Key string `json:"key"`
	// Newest reports whether the artifact is now the newest. If not, Superseded is the revision of the newest.
	Newest     bool   `json:"newest"`
	Superseded uint64 `json:"superseded_by,string,omitempty"`
}

func (p *program) exportVerb() *cobra.Command {
	f := &exportFlags{}
	c := p.verb("export DIR", "Export a node's store as an artifact, and publish it",
		`Copy the store of a running or stopped node to a folder, an object store, or both.
The copy is called an artifact.

The command refuses a store whose first load is incomplete, since the artifact would lack rows.

Exit with 4 if the object store has a newer artifact, which remains the newest.

--publish also needs NATS, to tell which artifact is newer. The folder in --to is kept if publishing fails.`,
		1, &f.json, func(ctx context.Context, args []string) error {
			return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error { return p.export(ctx, f, args[0], prog) })
		})
	c.Flags().StringVar(&f.to, "to", "", "the artifact's `folder`, which must be absent or empty")
	c.Flags().StringVar(&f.publish, "publish", "", "`URL` of an object store to publish the artifact to")
	addKey(c, &f.key)
	c.Flags().StringVar(&f.store, "store", storeAuto, "the store's `kind`: auto, pebble or log")
	c.Flags().StringVar(&f.scratch, "scratch", "", "without --to, the `folder` for the artifact until it is published (default beside the store)")
	c.Flags().BoolVar(&f.nonAtomic, "allow-non-atomic", false, "publish to an object store without conditional writes; safe only with a single publisher")
	c.Flags().BoolVar(&f.incomplete, "allow-incomplete", false, "export a store whose first load is incomplete")
	f.logFlags.add(c, "`name` of the bucket whose revisions decide which artifact is newer (default the one recorded in the store)")
	f.commonFlags.add(c, time.Hour)
	return c
}

func (f *exportFlags) check() error {
	switch {
	case f.to == "" && f.publish == "":
		return cli.Usage("name a folder with --to, or an object store with --publish", "no destination given")
	case f.publish == "" && f.key != "":
		return cli.Usage("name the object store with --publish", "--key requires --publish")
	case !knownStore(f.store):
		return cli.Usage("use auto, pebble or log", "invalid --store %q", f.store)
	case f.publish != "":
		return checkRemote(f.publish, f.key)
	}
	return nil
}

func (p *program) export(ctx context.Context, f *exportFlags, dir string, prog *progress) (err error) {
	if err := errors.Join(f.check(), checkFolders(dir, f.to, f.scratch)); err != nil {
		return err
	}
	var d *destination
	if f.publish != "" {
		if d, err = f.destination(ctx, p.env, prog); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, d.close()) }()
	}
	to := f.to
	if to == "" {
		parent := f.scratch
		if parent == "" {
			if parent, err = folderOf(dir); err != nil {
				return err
			}
			if strings.HasPrefix(filepath.Base(dir), layout.OverlapPrefix) && isOfAnotherUser(dir) {
				parent = filepath.Dir(parent) // the node could not remove what a kill leaves in its directory
			}
		}
		scratch, scratchErr := artifact.NewScratch(parent)
		if scratchErr != nil {
			return scratchErr
		}
		defer func() { err = errors.Join(err, scratch.Remove()) }()
		to = filepath.Join(scratch.Dir(), "artifact")
	}
	m, err := f.exportStore(ctx, p.env, dir, to, d, prog)
	if err != nil {
		return err
	}
	done := exported{To: f.to, Artifact: artifactOf(&m)}
	if d != nil {
		if done.Published, err = f.send(ctx, to, m, d, prog); err != nil {
			return err
		}
	}
	p.printExported(f.json, done)
	if done.Published != nil && !done.Published.Newest {
		return errSuperseded
	}
	return nil
}

// folderOf returns the parent directory of path, even if path is ".".
func folderOf(path string) (string, error) {
	abs, err := filepath.Abs(path)
	return filepath.Dir(abs), err
}

// exportStore locks and exports a store. Before it exports for publishing, it checks that NATS is reachable.
func (f *exportFlags) exportStore(ctx context.Context, env func(string) string, dir, to string, d *destination, prog *progress) (m artifact.Manifest, err error) {
	prog.step("opening the store")
	s, err := openOrCopy(ctx, dir, f.store, func(path, kind string) (store.Store, error) {
		return openForExport(path, kind, to)
	})
	if err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if err := f.checkLoaded(s, prog); err != nil {
		return m, err
	}
	if d != nil {
		labels, err := layout.ReadLabels(s)
		if err != nil {
			return m, err
		}
		if d.log, err = f.connect(ctx, env, labels.Bucket, prog); err != nil {
			return m, err
		}
		if _, err := d.log.Live(ctx); err != nil {
			return m, err
		}
	}
	prog.step("exporting")
	return artifact.Export(ctx, s, to, artifact.ExportOptions{})
}

// checkLoaded refuses a store whose first load has not ended, or warns if the user allows that or it is not certain.
func (f *exportFlags) checkLoaded(s store.Store, prog *progress) error {
	loading, _ := layout.Loading(s) // the export reports a store that can't be read
	unloaded := mayBeUnloaded(s)
	incomplete := loading || (unloaded && hasHadANode(s.Info().Path))

	switch {
	case incomplete && !f.incomplete:
		const hint = "export another node, or this one once it is live; to export what it has, add --allow-incomplete"
		return failure(hint, "the store's first load is incomplete, so the artifact would lack rows")
	case incomplete:
		fmt.Fprintln(prog.to, "fold: warning: the store's first load is incomplete, so the artifact lacks rows")
	case unloaded:
		fmt.Fprintln(prog.to, "fold: warning: the store has no rows, and may never have reached its bucket; "+
			"unless the bucket is empty, export again once the node is live")
	}
	return nil
}

// hasHadANode reports whether a store's directory has a file that a node creates, and an import does not.
func hasHadANode(dir string) bool {
	exists := func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	}
	return slices.ContainsFunc([]string{layout.SocketFile, layout.StartingFile, layout.BallastFile}, exists)
}

// mayBeUnloaded reports whether a store shows no sign of a first load. An artifact lacks the mark of an empty bucket,
// so a store that was imported from one looks the same until a node has run on it.
func mayBeUnloaded(s store.Store) bool {
	hasRows, err := store.HasAny(s, store.SpaceData) // the export reports a store that can't be read
	return s.Cursor().IsNone() && err == nil && !hasRows && !layout.WasEmpty(s, nil)
}

// openWritable opens an existing store for writing.
func openWritable(dir, kind string) (store.Store, error) {
	if isArtifact(dir) {
		return nil, cli.Usage("fold import turns it into a store", "%s is an artifact already", dir)
	}
	kind, err := checkedKind(dir, kind)
	if err != nil {
		return nil, err
	}
	if kind == storeLog {
		s, err := logstore.Open(dir, logstore.Options{})
		if err != nil {
			return nil, err
		}
		return s, nil
	}
	s, err := pebblestore.Open(dir, pebblestore.Options{BallastBytes: ballastIn(dir), Memory: storeMemory()})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// ballastIn returns the BallastBytes that leave a Pebble store's ballast file unchanged.
func ballastIn(dir string) int64 {
	if i, err := os.Stat(filepath.Join(dir, layout.BallastFile)); err == nil && i.Size() > 0 {
		return i.Size()
	}
	return -1
}

// destination is where an artifact is published.
type destination struct {
	*transport.Transport
	store objects.Store
	log   *liveLog // nil until the bucket is known
}

// destination opens the object store and checks that it supports conditional writes.
func (f *exportFlags) destination(ctx context.Context, env func(string) string, prog *progress) (_ *destination, err error) {
	prog.step("opening the object store")
	opened, err := f.openStore(ctx, env, f.publish)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, opened.Close())
		}
	}()
	s, err := objects.ForPublishing(ctx, opened, f.key, f.nonAtomic)
	if errors.Is(err, objects.ErrUnsupported) {
		advice := runtime.Hint(err) + "; if nobody else publishes under this key, you can add --allow-non-atomic"
		return nil, &cli.Error{Code: cli.ExitFailed, Err: err, Advice: advice}
	}
	if err != nil {
		return nil, err
	}
	t, err := transportOf(s, f.key, prog)
	if err != nil {
		return nil, err
	}
	return &destination{Transport: t, store: opened}, nil
}

func (d *destination) close() error {
	if d.log != nil {
		d.log.close()
	}
	return d.store.Close()
}

// send publishes the artifact in a folder.
func (f *exportFlags) send(ctx context.Context, dir string, m artifact.Manifest, d *destination, prog *progress) (*published, error) {
	prog.step("publishing")
	out, err := d.Publish(ctx, dir, m, d.log.Live)
	if err != nil {
		return nil, err
	}
	done := &published{URL: objects.RedactURL(f.publish), Key: f.key, Newest: out.Published}
	if !out.Published {
		done.Superseded = out.By.Revision
	}
	return done, nil
}

func (p *program) printExported(json bool, done exported) {
	if json {
		p.PrintJSON(done)
		return
	}
	a := done.Artifact
	fmt.Fprintf(p.Result, "The artifact %s of %s is at cursor %s: %s, %d bytes.\n", a.Name, bucketText(a.Bucket), a.Cursor, plural(a.Files, "file"), a.Bytes)
	if a.Scope != "" && a.Scope != kv.AllKeys().String() {
		fmt.Fprintf(p.Result, "It has only the keys of the scope %s.\n", a.Scope)
	}
	if done.To != "" {
		fmt.Fprintf(p.Result, "It is in %s.\n", done.To)
	}
	switch pub := done.Published; {
	case pub == nil:
	case pub.Newest:
		fmt.Fprintf(p.Result, "It is the newest one under %q in %s.\n", pub.Key, pub.URL)
	default:
		fmt.Fprintf(p.Result, "It was not published: the newest one under %q in %s is at revision %d.\n", pub.Key, pub.URL, pub.Superseded)
	}
}
