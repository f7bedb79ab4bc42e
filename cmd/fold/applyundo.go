package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/cli/rowtext"
	"github.com/typedfold/fold/internal/cli/tables"
	"github.com/typedfold/fold/internal/fold/plan"
)

// undoFile is the content of an undo file that is not saved yet.
type undoFile struct {
	text    bytes.Buffer
	printer *rowtext.Printer
}

// checkUndoUse refuses the uses of undo files that lose rows.
func (in *applyInput) checkUndoUse(f *applyFlags) error {
	if f.undo != "" && (in.reader.Covers(f.undo) || in.reader.Covers(filepath.Dir(f.undo))) {
		return cli.Usage("save it in another folder", "the undo file %s would be among the files to apply", f.undo)
	}
	for _, label := range in.reader.Undoes {
		bucket, _, _ := strings.Cut(label, " ")
		if in.bucket = cmp.Or(in.bucket, bucket); in.bucket != bucket {
			return cli.Usage("give --bucket "+bucket+", or change the bucket's name in the file's line with $undo", "the undo file is for bucket %q, not %q", bucket, in.bucket)
		}
		if len(f.prune) > 0 {
			return cli.Usage("leave out --prune", "an undo file holds only the changed rows, so --prune would delete the others")
		}
	}
	return nil
}

// undoLabel identifies an apply by its bucket and what it asks for. A second run has the same label.
func (a *applying) undoLabel() string {
	h := sha256.New()
	fmt.Fprintln(h, a.plan.Log.Created.UnixNano())
	for _, r := range a.in.request.Rows {
		fmt.Fprintln(h, r.Key, r.Delete, len(r.Bytes))
		h.Write(r.Bytes)
	}
	for _, prefix := range a.in.request.Prune {
		fmt.Fprintln(h, prefix.Table.Name, prefix.Text)
	}
	return fmt.Sprintf("%s %x", a.bucket.Name(), h.Sum(nil)[:12])
}

// openUndo begins the undo file, or returns nil if there is to be none. It keeps what an earlier run saved of the rows that
// this run does not write.
func (a *applying) openUndo() (*undoFile, error) {
	if a.f.undo == "" {
		return nil, nil
	}
	u, format, label := &undoFile{}, rowtext.YAML, a.undoLabel()
	if rowtext.IsJSON(a.f.undo) {
		format = rowtext.JSONLines
	}
	u.printer = rowtext.NewPrinter(&u.text, format, a.in.schema.Types)
	if err := u.printer.MarkUndo(label); err != nil {
		return nil, err
	}
	switch info, err := os.Lstat(a.f.undo); {
	case errors.Is(err, fs.ErrNotExist):
		return u, nil
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, cli.Usage("give --undo the name of a new file", "%s is not a regular file", a.f.undo)
	case info.Size() == 0: // as from mktemp
		return u, nil
	}
	return u, a.keepEarlier(u, label)
}

func (a *applying) keepEarlier(u *undoFile, label string) error {
	replaced := make(map[string]bool, len(a.plan.Changes))
	for _, c := range a.plan.Changes {
		replaced[c.Key] = c.Kind != plan.Renew
	}
	earlier := newApplyInput(a.in.schema)
	earlier.reader.Each = func(r rowtext.Row) error {
		key, err := earlier.keyOf(r)
		if err != nil || replaced[key] {
			return err
		}
		r.Name = earlier.tables[r.Table].Name
		return u.printer.Print(r)
	}
	earlier.reader.ReadPath(a.f.undo)
	if !slices.Equal(earlier.reader.Undoes, []string{label}) {
		return cli.Usage("give --undo another name, or remove the file", "%s exists, and is not the undo file of this apply", a.f.undo)
	}
	return earlier.reader.Err()
}

// saveUndo adds the rows that the plan replaces, and returns once the file is on disk.
func (a *applying) saveUndo(u *undoFile) (err error) {
	if u == nil {
		return nil
	}
	a.prog.step("saving the undo file")
	for i := 0; i < len(a.plan.Changes) && err == nil; i++ {
		if c := &a.plan.Changes[i]; c.Kind != plan.Renew {
			err = u.printer.Print(undoRow(a.in.tables[c.Table.Schema], c))
		}
		if u.text.Len() > rowtext.MaxFileBytes {
			err = fmt.Errorf("it exceeds the limit of %d MiB; apply the rows in parts", rowtext.MaxFileBytes>>20)
		}
	}
	if err == nil {
		err = replaceDurably(a.f.undo, u.text.Bytes())
	}
	if err != nil {
		return &cli.Error{Code: cli.ExitFailed, Err: fmt.Errorf("save %s: %w", a.f.undo, err), Advice: "nothing was written; --undo needs a folder that exists and is writable"}
	}
	a.result.Undo = a.f.undo
	return nil
}

// undoRow returns the row that takes a change back.
func undoRow(t *tables.Table, c *plan.Change) rowtext.Row {
	r := rowtext.Row{Table: t.Schema, Name: t.Name, Key: c.Key, Vars: map[string]string{}, Delete: !c.Old.Exists()}
	texts, _ := t.Vars(c.Key) // without them, the key is printed
	for i, text := range texts {
		r.Vars[t.Schema.Vars[i].Name] = text
	}
	if !r.Delete {
		r.Raw, r.ContentType, r.TTL = c.Old.Bytes, c.Old.ContentType, c.Old.TTL
		r.Message = losslessMessage(t, c.Key, c.Old.Value, r.Vars)
	}
	return r
}

// losslessMessage returns the message of a value if the schema's fields give the same bytes again, and otherwise nil.
func losslessMessage(t *tables.Table, key string, v plan.Value, vars map[string]string) proto.Message {
	m, err := decodeValue(t, key, v)
	if err != nil {
		return nil
	}
	wire, err := proto.Marshal(m)
	if err != nil || (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(wire, m) != nil {
		return nil
	}
	if op, err := t.Encode(m, vars); err != nil || !bytes.Equal(op.Value, v.Bytes) {
		return nil
	}
	return m
}

// replaceDurably writes a file that only its owner can read. A crash leaves either the old content or the new.
func replaceDurably(path string, content []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	if runtime.GOOS == "windows" { // it can't sync a folder
		return nil
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
