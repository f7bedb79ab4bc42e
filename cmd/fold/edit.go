package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	goruntime "runtime"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/row/rowtext"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

const hintMoveRow = "to move a row, delete it and put the new one"

type editCommand struct {
	writeCommand
	old     *kv.Update
	decoded proto.Message // nil if the value is to be replaced
	draft   bytes.Buffer  // the file as the editor gets it
	// set and unset are the values of those flags.
	set, unset []string
	ttl        time.Duration
}

func (p *program) editVerb() *cobra.Command {
	w := &editCommand{}
	w.program = p
	w.needsRow = true
	c := w.command("edit TABLE FIELD=VALUE...", "Change some fields of one row of the bucket",
		`Change a row that exists. Its deadline is kept, and so are the JSON members and protobuf fields that the schema
lacks. You can't change the row's key.
`+uniqueHelp+`

--set and --unset change the named fields in one write. If someone else changes the row meanwhile, the command reads it
again, and keeps that change too. Name a nested field as spec.port, and the entry of a map as labels.env. Give a list,
a map or a message in YAML or JSON, as in --set 'hosts=[a, b]'. --ttl gives the row another deadline, with or without
other changes.

Without those flags, open the row as YAML in $VISUAL or $EDITOR, and write it unless someone else has changed it
meanwhile. To change the deadline, add $ttl. An unchanged or empty file writes nothing. After a failure the file is
kept. The editor must block until the file is saved, as code --wait does. That time does not count towards --timeout.

If a stored list's elements have members that the schema lacks, a mix of changed, added and removed elements may be
refused. Make each kind of change separately.`, w.edit)
	c.Flags().StringArrayVar(&w.set, "set", nil, "give a `field=value` without an editor; may be given more than once")
	c.Flags().StringArrayVar(&w.unset, "unset", nil, "clear a `field` without an editor; may be given more than once")
	c.Flags().DurationVar(&w.ttl, "ttl", 0, "have the row expire after this time, without an editor; 0 for never")
	addSecretsFlag(c, &w.showSecrets)
	return c
}

func (w *editCommand) edit(ctx context.Context, args []string) error {
	changes, err := w.changes() // first, since --set FIELD VALUE leaves a value in args, which may be a secret
	if err != nil {
		return err
	}
	if w.ttl < 0 {
		return cli.Usage("use a duration such as 1h", "--ttl is negative: %v", w.ttl)
	}
	key, err := w.rowKey(ctx, args, "")
	if err != nil {
		return err
	}
	if len(changes) > 0 || w.given("ttl") {
		return w.editFields(ctx, key, changes)
	}
	if w.editor() == "" && w.keyboard == nil {
		return cli.Usage("give the changes with --set and --unset, or set EDITOR", "there is no terminal for an editor")
	}
	err = w.withBucket(ctx, func(ctx context.Context, b *natskv.Bucket, _ *progress) (err error) {
		if w.old, err = w.current(ctx, b, key); err == nil && w.old == nil {
			return w.noRow(key, w.kept)
		}
		return err
	})
	if err != nil {
		return err
	}
	path, err := w.saveDraft()
	if err != nil {
		return err
	}
	err = w.editFile(ctx, path)
	text, readErr := os.ReadFile(path)
	if err == nil || w.result.Action != "" || readErr == nil && bytes.Equal(text, w.draft.Bytes()) {
		_ = os.Remove(path) // it holds nothing that could be lost
		return err
	}
	kept := "your version is kept in " + path + ", which " + w.backquoted("apply", "-f", path) + " writes"
	// apply would refuse a status or a duplicate in the file, and remove the TTL.
	if w.table.Codec.HasStatus() || w.old.TTL != 0 || errors.Is(err, runtime.ErrDuplicate) {
		again := append([]string{"edit"}, rowArgs(w.table, key)...)
		kept = "your version is kept in " + path + "; run " + w.backquoted(again...) + ", and copy your changes from there"
	}
	return &cli.Error{Code: codeOf(err), Err: err, Advice: strings.TrimPrefix(runtime.Hint(err)+"; "+kept, "; ")}
}

// saveDraft writes the row to a file that only the user can read.
func (w *editCommand) saveDraft() (path string, err error) {
	fmt.Fprintf(&w.draft, "# Revision %d in bucket %q. An unchanged or empty file writes nothing.\n", w.old.Version.Seq(), w.bucketOf(w.table))
	if deadline := deadlineOf(w.old); !deadline.IsZero() {
		fmt.Fprintf(&w.draft, "# The row expires at %s. To change that, add $ttl.\n", stamp(deadline))
	}
	row := w.shown(w.old)
	w.decoded = row.Message
	if row.Hide && row.Message != nil {
		fmt.Fprintln(&w.draft, "# A hidden secret keeps its stored value. --show-secrets shows it.")
	}
	if row.Message == nil {
		fields, err := rowtext.Fields(row, w.table.Types)
		if err != nil {
			return "", err
		}
		fmt.Fprintln(&w.draft, "# The value can't be decoded. What you save replaces it.")
		for _, f := range fields {
			if strings.HasPrefix(f.Name, "$") {
				fmt.Fprintf(&w.draft, "# %s: %s\n", f.Name, f.Text)
			}
		}
		row.Error = ""
		if row.Message, err = w.table.Blank(w.old.Key); err != nil {
			return "", err
		}
	}
	printer := rowtext.NewPrinter(&w.draft, rowtext.YAMLRow, w.table.Types)
	printer.Blocks = true
	if err := printer.Print(row); err != nil {
		return "", err
	}
	file, err := os.CreateTemp(w.env("TMPDIR"), "fold-edit-*.yaml")
	if err != nil {
		return "", err
	}
	_, err = file.Write(w.draft.Bytes())
	return file.Name(), cmp.Or(err, file.Close())
}

// editFile runs the editor until the file is valid or the user gives up, and writes the row.
func (w *editCommand) editFile(ctx context.Context, path string) error {
	for {
		if err := cmp.Or(w.runEditor(path), ctx.Err()); err != nil {
			return err
		}
		op, err := w.edited(path)
		if err == nil {
			return w.commit(ctx, op)
		}
		if w.confirm(ctx, &changeFlags{}, err.Error()+"\nThe editor can open the file again. ", new(progress)) != nil {
			return err
		}
	}
}

func (w *editCommand) commit(ctx context.Context, op *kv.BatchOp) error {
	defer w.warnOfWrittenTTL()
	return w.write(ctx, w.old.Key, func(now *kv.Update) (*kv.BatchOp, string, error) {
		if op == nil {
			return nil, "unchanged", nil
		}
		if w.kept != "" { // evicted during the edit
			return nil, "", w.noRow(w.old.Key, w.kept)
		}
		// A bucket that was re-created meanwhile can have another value at the same revision.
		if now == nil || now.Version.Seq() != w.old.Version.Seq() || !bytes.Equal(now.Value, w.old.Value) {
			return nil, "", failure(w.hintRowChanged(w.old.Key), "%s was changed or deleted during the edit", w.label(w.old.Key))
		}
		return op, "edited", nil
	})
}

// edited returns the write that the file asks for, or nil.
func (w *editCommand) edited(path string) (*kv.BatchOp, error) {
	text, err := os.ReadFile(path)
	if err != nil || bytes.Equal(text, w.draft.Bytes()) {
		return nil, err
	}
	row, err := w.readOne(path, bytes.NewReader(text))
	if errors.Is(err, errNoRowGiven) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if row.Message, err = row.Complete(w.decoded); err != nil {
		return nil, err
	}
	return w.update(row)
}

// update returns the write that makes the stored value read as row, or nil if it does already.
func (w *editCommand) update(row rowtext.Row) (*kv.BatchOp, error) {
	key, err := w.table.Key(row.Message, row.Vars)
	var op kv.BatchOp
	switch {
	case err != nil:
		return nil, err
	case key != w.old.Key:
		return nil, failure(hintMoveRow, "an edit can't change the key, and the new row is %s", w.label(key))
	case w.decoded == nil:
		op, err = w.table.Encode(row.Message, row.Vars)
	default:
		op, err = w.table.Patch(w.old, row.Message)
		setsTTL := row.TTL != 0 || (row.NoTTL && w.old.TTL != 0)
		if err == nil && !setsTTL && (bytes.Equal(op.Value, w.old.Value) || proto.Equal(row.Message, w.decoded)) {
			return nil, nil
		}
	}
	op.Kind, op.At, op.Put.TTL = kv.BatchUpdate, w.old.Version, row.TTL
	if row.TTL == 0 && !row.NoTTL {
		op.Put = gate.Keeping(op.Put, w.old)
	}
	return &op, cmp.Or(err, w.checkOwner(key, row.Message), w.checkAsText(row, w.old, op))
}

func (w *editCommand) editor() string {
	return cmp.Or(strings.TrimSpace(w.env("VISUAL")), strings.TrimSpace(w.env("EDITOR")))
}

// runEditor returns when the editor has ended. A signal does not kill it, since it may have unsaved text.
func (w *editCommand) runEditor(path string) error {
	words := editorWords(w.editor())
	c := exec.Command(words[0], append(words[1:], path)...)
	screen := w.Stderr // a redirected output is for the result
	if w.screen {
		screen = w.Stdout
	}
	c.Stdin, c.Stdout, c.Stderr = w.stdin, screen, w.Stderr
	if err := c.Run(); err != nil {
		return failure("nothing was written; VISUAL or else EDITOR names the editor", "run the editor: %w", err)
	}
	return nil
}

// editorWords returns the command line of an editor, without the file. As in git, the setting is a shell command.
func editorWords(editor string) []string {
	if _, err := exec.LookPath(editor); err == nil {
		return []string{editor}
	}
	if goruntime.GOOS != "windows" {
		return []string{"sh", "-c", cmp.Or(editor, "vi") + ` "$@"`, "sh"}
	}
	if quoted, ok := strings.CutPrefix(editor, `"`); ok {
		name, rest, _ := strings.Cut(quoted, `"`)
		return append([]string{name}, strings.Fields(rest)...)
	}
	return strings.Fields(cmp.Or(editor, "notepad"))
}
