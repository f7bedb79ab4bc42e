package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/protocol"
)

type verifyFlags struct {
	commonFlags
	key, generation, scratch, schema string
	replay, fleet                    bool
	nodes                            fleetFlags
}

// verified is the result of a check that passed.
type verified struct {
	Artifact artifactFacts `json:"artifact"`
	Store    storeFacts    `json:"store"`
	Indexes  indexFacts    `json:"indexes"`
}

// artifactFacts is the JSON summary of a manifest.
type artifactFacts struct {
	Name    string        `json:"name"`
	Schema  int           `json:"schema"`
	Backend string        `json:"backend"`
	Format  string        `json:"format"`
	Bucket  string        `json:"bucket"`
	Scope   string        `json:"scope"`
	Cursor  cursorFacts   `json:"cursor"`
	Log     *logFacts     `json:"log,omitempty"`
	Audit   *pendingAudit `json:"owed,omitempty"`
	Created time.Time     `json:"created"`
	Files   int           `json:"files"`
	Bytes   int64         `json:"bytes"`
}

func artifactOf(m *artifact.Manifest) artifactFacts {
	f := artifactFacts{
		Name: transport.Name(*m), Schema: m.Schema, Backend: m.Backend, Format: m.Format, Bucket: m.Bucket, Cursor: cursorOf(m.Cursor),
		Log: logOf(m.Log), Audit: pendingAuditOf(m.Owed), Created: m.Created.UTC(), Files: len(m.Files), Bytes: m.Size(),
	}
	if m.HasScope {
		f.Scope = m.Scope.String()
	}
	return f
}

func (p *program) verifyVerb() *cobra.Command {
	f := &verifyFlags{}
	c := p.verb("verify DIR|URL | --fleet [--bucket BUCKET]", "Check an artifact, or compare the rows of running nodes",
		`Check every file of an artifact against its manifest, then open its store read-only and scan it. From an object
store, download the newest generation, or --generation, to a temporary folder.

Each secondary index entry must refer to an existing row. With --schema, a descriptor set of the tables, the indexes
are also compared with the rows' values in both directions.

With --replay, DIR is the store of a running projection that uses package foldhttp. Its process applies the stream's
records again and compares the rows, which finds an apply that reads a clock, a random number or a map's order.

With --fleet, the nodes that have joined the bucket's fleet compare their rows by hashes. Writes may go on meanwhile.
The schema then only names the bucket.

Exit with 1 if the artifact is invalid or the rows differ, and with 3 if a node could not be compared.

If a table in --schema differs from the artifact's, the command shows the difference, and does not compare that
table's indexes with its values. --fleet lists up to 100 rows that differ.`,
		1, &f.json, func(ctx context.Context, args []string) error {
			return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error {
				if f.fleet {
					return p.verifyFleet(ctx, f, prog)
				}
				return p.verify(ctx, f, args[0], prog)
			})
		})
	addKey(c, &f.key)
	c.Flags().StringVar(&f.generation, "generation", "", "the `name` of a generation, as fold artifacts lists it (default the newest)")
	c.Flags().StringVar(&f.scratch, "scratch", "", "`folder` for the download (default the system's)")
	c.Flags().StringVar(&f.schema, "schema", "", "`path` of a folder of proto files, or of the image that buf build -o writes")
	c.Flags().BoolVar(&f.replay, "replay", false, "check a running projection against its stream")
	c.Flags().BoolVar(&f.fleet, "fleet", false, "compare the nodes of --bucket with each other")
	f.nodes.add(c, true)
	f.nodes.replaceArgs(c, func([]string) bool { return f.fleet })
	f.commonFlags.add(c, time.Hour)
	return c
}

func (p *program) verify(ctx context.Context, f *verifyFlags, at string, prog *progress) (err error) {
	if f.replay {
		return p.replay(ctx, f, at, prog)
	}
	if err := checkFolders(f.scratch); err != nil {
		return err
	}
	tables, err := tablesOf(ctx, f.schema)
	if err != nil {
		return err
	}
	where := at
	if isURL(at) {
		scratch, scratchErr := artifact.NewScratch(cmp.Or(f.scratch, os.TempDir()))
		if scratchErr != nil {
			// Not wrapped, since its hint would be about a folder that the user did not choose.
			failed := fmt.Errorf("folder for the download: %v", scratchErr)
			return &cli.Error{Code: cli.ExitFailed, Err: failed, Advice: "name a writable folder with --scratch"}
		}
		defer func() { err = errors.Join(err, scratch.Remove()) }()
		if where, err = f.download(ctx, p.env, at, filepath.Join(scratch.Dir(), "artifact"), prog); err != nil {
			return err
		}
	} else if f.key != "" || f.generation != "" {
		return cli.Usage("leave out --key and --generation", "%s is a folder, which is one artifact", at)
	}
	prog.step("verifying")
	m, err := artifact.Verify(ctx, where, anyStoreKind())
	if err != nil {
		return err
	}
	facts, err := inspectStore(ctx, filepath.Join(where, artifact.DataName), storeAuto, prog)
	if err != nil {
		return err
	}
	indexes, err := checkIndexes(ctx, filepath.Join(where, artifact.DataName), tables, prog)
	if err != nil {
		return err
	}
	if isURL(at) {
		at = objects.RedactURL(at)
	}
	about := artifactOf(&m)
	facts.Path, facts.Scope = at, about.Scope // slipstream records the scope in the manifest only
	p.printVerified(f.json, at, verified{about, facts, indexes})
	return nil
}

func (p *program) printVerified(json bool, at string, v verified) {
	if json {
		p.PrintJSON(v)
		return
	}
	fmt.Fprintf(p.Result, "The artifact %s in %s is good: %s, %d bytes, exported at %s.\n\n",
		v.Artifact.Name, at, plural(v.Artifact.Files, "file"), v.Artifact.Bytes, stamp(v.Artifact.Created))
	v.Store.print(p.Result)
	v.Indexes.print(p.Result)
}

// download downloads one generation to a directory.
func (f *verifyFlags) download(ctx context.Context, env func(string) string, url, to string, prog *progress) (_ string, err error) {
	t, s, err := f.nodes.remote(ctx, env, url, f.key, prog)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	prog.step("listing the artifacts")
	g, err := findGeneration(ctx, t, f.key, f.generation)
	if err != nil {
		return "", err
	}
	prog.step("downloading " + g.Name)
	return to, t.Download(ctx, g.Manifest, to, anyStoreKind())
}

// currentGeneration returns the pointer's generation. If that was removed, it returns the newest that remains.
func currentGeneration(ctx context.Context, t *transport.Transport) (g transport.Generation, ok bool, err error) {
	if g, ok, err = t.Pointer(ctx); !ok || err != nil {
		return g, ok, err
	}
	all, err := t.Manifests(ctx, protocol.Position{})
	switch {
	case err != nil: // the user may lack the right to list
		return g, true, nil
	case slices.ContainsFunc(all, func(g transport.Generation) bool { return g.Current }):
		return g, true, nil
	case len(all) > 0:
		return all[0], true, nil
	}
	return g, false, nil
}

// findGeneration returns the named generation, or the current one if name is empty.
func findGeneration(ctx context.Context, t *transport.Transport, key, name string) (g transport.Generation, err error) {
	ok := false
	if name == "" {
		if g, ok, err = currentGeneration(ctx, t); err != nil {
			return g, err
		}
	} else {
		all, err := t.Manifests(ctx, protocol.Position{})
		if err != nil {
			return g, err
		}
		for _, one := range all {
			if one.Name == name {
				g, ok = one, true
			}
		}
	}
	if !ok {
		return g, &cli.Error{Code: cli.ExitFailed, Err: fmt.Errorf("no %s under %q", cmp.Or(name, "artifact"), key), Advice: "with the same URL and key, fold artifacts lists the generations"}
	}
	return g, g.Err
}
