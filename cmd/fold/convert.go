package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/store/logstore"
)

type convertFlags struct {
	commonFlags
	to string
}

// converted describes a snapshot log that was written for slipstream.
type converted struct {
	To     string      `json:"to"`
	Scope  string      `json:"scope"`
	Cursor cursorFacts `json:"cursor"`
	Rows   int         `json:"rows"`
	// Empty counts the rows without bytes, which slipstream would have read from the bucket as deletes.
	Empty int `json:"empty"`
	// Audit is a pending audit, which the file can't record.
	Audit *pendingAudit `json:"owed,omitempty"`
}

func (p *program) convertVerb() *cobra.Command {
	f := &convertFlags{}
	c := p.verb("convert DIR --to FILE", "Write a store or an artifact as a file for the Rust library slipstream",
		`Write a store's keys, values, revisions and cursor to a file of format 2, which slipstream's
AppendLogSnapshot opens. The store is not changed. All rows are held in memory.`, 1, &f.json, func(ctx context.Context, args []string) error {
			return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error { return p.convert(ctx, f, args[0], prog) })
		})
	c.Flags().StringVar(&f.to, "to", "", "the `file` to write, which must not exist")
	f.commonFlags.add(c, time.Hour)
	return c
}

func (p *program) convert(ctx context.Context, f *convertFlags, path string, prog *progress) error {
	if f.to == "" {
		return cli.Usage("name the file to write", "--to is missing")
	}
	if err := checkFolders(path, f.to); err != nil {
		return err
	}
	if _, err := os.Lstat(f.to); err == nil {
		return cli.Usage("name a new file with --to", "%s exists", f.to)
	}
	prog.step("converting")
	file, facts, err := readAsV2(ctx, path)
	if err != nil {
		return err
	}
	heir := fileowner.HeirOf(f.to)
	if err := file.WriteV2(f.to); err != nil {
		return err
	}
	p.handOver(heir, f.to)
	done := converted{To: f.to, Scope: facts.Scope, Cursor: cursorOf(file.Cursor), Rows: len(file.Entries), Audit: facts.Audit}
	for _, e := range file.Entries {
		if len(e.Value) == 0 {
			done.Empty++
		}
	}
	if f.json {
		p.PrintJSON(done)
		return nil
	}
	fmt.Fprintf(p.Result, "Wrote %s at cursor %s to %s (scope: %s).\n", plural(done.Rows, "row"), revision(done.Cursor), done.To, orNone(done.Scope))
	if done.Empty > 0 {
		fmt.Fprintf(p.Stderr, "note: %s an empty value; a slipstream node that reads such a row from the bucket takes it as deleted\n",
			counted(done.Empty, "row has", "rows have"))
	}
	if done.Audit != nil {
		fmt.Fprintf(p.Stderr, "note: an audit is pending (%s), so the file may hold deleted keys; "+
			"run the node until it is done and convert again\n", done.Audit.Why)
	}
	return nil
}

func readAsV2(ctx context.Context, path string) (file *logstore.FileV2, facts storeFacts, err error) {
	s, err := openOrCopy(ctx, path, storeAuto, openStore)
	if err != nil {
		return nil, facts, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	snap, err := s.Snapshot()
	if err != nil {
		return nil, facts, err
	}
	if err = facts.readMeta(snap); err == nil {
		file, err = logstore.NewFileV2(ctx, snap)
	}
	return file, facts, errors.Join(err, snap.Close())
}
