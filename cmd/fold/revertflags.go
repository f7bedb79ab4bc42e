package main

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/runtime/protocol"
)

type revertFlags struct {
	changeFlags
	gateFlags
	prefix                keyPrefix
	to, until, laterUntil pointFlag
	values                rowsFlags
	token                 string
	purged, partial       bool
	by                    string
	batch                 uint64
}

func (f *revertFlags) addBatchFlags(c *cobra.Command) {
	c.Flags().Func("batch", "undo the batch with this `revision`, in place of --to", func(text string) (err error) {
		if f.batch != 0 {
			return errors.New("it is given twice; undo one batch at a time, or several with --to and --until")
		}
		if f.batch, err = strconv.ParseUint(text, 10, 64); err != nil || f.batch == 0 {
			return errors.New("give the batch's revision, as fold log shows it")
		}
		return nil
	})
	c.Flags().BoolVar(&f.partial, "partial", false,
		"restore the selected rows even if that undoes only a part of a batch")
}

func (f *revertFlags) validate() error {
	selectsRange := f.to.set || f.until.set || f.purged || f.by != ""
	if f.batch != 0 && selectsRange {
		return cli.Usage("leave out --to, --until, --by and --purged", "--batch selects its changes by itself")
	}
	if !f.to.set && f.batch == 0 {
		return cli.Usage("give --to "+pointForms+", or --batch; `fold log DIR` shows the changes",
			"the point to revert to is missing")
	}
	if f.until.set && f.until.Point == (protocol.Point{}) {
		return cli.Usage("leave it out to revert all changes", "--until is 0")
	}
	if f.until.set && (f.until.UnixNano == 0) == (f.to.UnixNano == 0) && f.until.Before(protocol.Moment(f.to.Point)) {
		return cli.Usage("swap them: --to is the earlier point", "--until %s is before --to %s", &f.until, &f.to)
	}
	if f.by != "" && f.purged {
		return cli.Usage("leave out --by", "a purge of the stream has no author")
	}
	sparesLaterWrites := !f.purged && (f.until.set || f.by != "" || f.batch != 0)
	if f.laterUntil.set && !sparesLaterWrites {
		return cli.Usage("leave it out",
			"--later-until needs --until, --by or --batch, and can't be combined with --purged")
	}
	return nil
}

// selection returns the flags that select the changes, in a form that means the same later.
func (f *revertFlags) selection() []string {
	args := []string{"--to", f.to.String()}
	if f.batch != 0 {
		args = []string{"--batch", fmt.Sprint(f.batch)}
	}
	if f.until.set {
		args = append(args, "--until", f.until.String())
	}
	if f.by != "" {
		args = append(args, "--by", f.by)
	}
	if f.laterUntil.set {
		args = append(args, "--later-until", f.laterUntil.String())
	}
	if f.partial {
		args = append(args, "--partial")
	}
	return args
}

// again returns the flags of a second run, which spares the writes after a revision.
func (f *revertFlags) again(cursor uint64) *revertFlags {
	second := *f
	if !f.until.set && f.batch == 0 {
		second.until = revisionFlag(cursor)
	}
	return &second
}

func revisionFlag(revision uint64) pointFlag {
	return pointFlag{Revision: revision, set: true}
}

// revertCommand returns the command with the flags f, in backquotes.
func (p *program) revertCommand(path string, f *revertFlags) string {
	args := slices.Concat([]string{"revert", path}, f.prefix.args(), f.selection())
	if f.allowDuplicates {
		args = append(args, "--allow-duplicates")
	}
	return p.backquoted(args...)
}
