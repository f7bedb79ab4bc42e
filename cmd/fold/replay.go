package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/runtime/foldhttp"
)

// replay asks the process that has a projection's store open to check it, since only that has the code of apply.
func (p *program) replay(ctx context.Context, f *verifyFlags, store string, prog *progress) error {
	if isURL(store) || f.key+f.generation+f.scratch+f.schema != "" {
		return cli.Usage("pass only the path of the projection's store", "--replay takes no URL, --key, --generation, --scratch or --schema")
	}
	prog.step("applying the records again")
	r, err := foldhttp.NewClient(store).Replay(ctx)
	if errors.Is(err, foldhttp.ErrNotServing) {
		return &cli.Error{Code: cli.ExitUnreachable, Err: err, Advice: "start the program, and pass its projection to foldhttp.Handler; or call Replay in the program"}
	}
	if err != nil {
		return err
	}
	if f.json {
		p.PrintJSON(r)
	} else {
		fmt.Fprintf(p.Result, "Applied %s of %s again, from record %d, as version %q.\n  stored    %s\n  replayed  %s\nRows that differ: %d\n",
			plural(r.Cursor-r.From, "record"), r.Stream, r.From, r.Version, r.Stored, r.Replayed, r.Differences)
		for _, key := range r.Keys {
			fmt.Fprintf(p.Result, "  %s\n", key)
		}
		if r.Differences > 0 {
			fmt.Fprintln(p.Result, "Make apply depend only on its record and the rows, then change Version to rebuild them.")
		}
	}
	if r.Differences > 0 {
		return errReported
	}
	return nil
}
