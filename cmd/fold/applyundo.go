package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/cli/tables"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/rowtext"
	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/runtime/kv"
)

// undoFile is what an undo file holds besides the changes of this run.
type undoFile struct {
	label   string
	earlier []rowtext.Row // saved by earlier runs, each with its Key
	// earlierRange is set if earlier runs have left out rows, and leftOut if the file does as this run has saved it.
	earlierRange, leftOut *revertRange
}

// savedKeys returns the keys that earlier runs have saved.
func (u *undoFile) savedKeys() map[string]bool {
	saved := map[string]bool{}
	for _, row := range u.earlier {
		saved[row.Key] = true
	}
	return saved
}

// checkUndoUse refuses the uses of undo files that lose rows.
func (in *applyInput) checkUndoUse(f *applyFlags) error {
	if f.undo != "" && (in.reader.Covers(f.undo) || in.reader.Covers(filepath.Dir(f.undo))) {
		return cli.Usage("save it in another folder", "the undo file %s would be among the files to apply", f.undo)
	}
	for _, label := range in.reader.Undoes {
		bucket, _, _ := strings.Cut(label, " ")
		in.bucket = cmp.Or(in.bucket, bucket)
		if len(f.prune) > 0 {
			return cli.Usage("leave out --prune", "an undo file holds only the changed rows, so --prune would delete the others")
		}
	}
	return nil
}

// checkUndoBucket refuses the undo files of other buckets. origin is the bucket that stores the writes to in.bucket.
func (in *applyInput) checkUndoBucket(origin string) error {
	for _, label := range in.reader.Undoes {
		if bucket, _, _ := strings.Cut(label, " "); bucket != origin && bucket != in.bucket {
			return cli.Usage("give --bucket "+bucket+", or change the bucket's name in the file's line with $undo", "the undo file is for bucket %q, not %q", bucket, in.bucket)
		}
	}
	return nil
}

// createdAt precedes the bucket's creation time in a label. The labels of earlier versions end before it.
const createdAt = " created "

func (a *applying) created() string { return a.plan.Log.Created.UTC().Format(time.RFC3339Nano) }

// checkUndoServer refuses the undo files of another bucket with the same name, such as a test server's.
func (a *applying) checkUndoServer() error {
	for _, label := range a.in.reader.Undoes {
		if _, created, ok := strings.Cut(label, createdAt); ok && created != a.created() {
			return cli.Usage(`check that this is the right server; if it is, remove "created" and the time from the file's line with $undo`,
				"the undo file is for a bucket that was created at %s, and this one was created at %s", created, a.created())
		}
	}
	return nil
}

// undoLabel identifies an apply by its bucket and what it asks for. A second run has the same label.
func (a *applying) undoLabel() string {
	h := sha256.New()
	fmt.Fprintln(h, a.plan.Log.Created.UnixNano())
	for _, r := range a.in.request.Rows {
		fmt.Fprintln(h, r.Key, r.Delete, r.TTL, r.TTL == 0, len(r.Bytes)) // the labels in saved files have this form
		h.Write(r.Bytes)
	}
	for _, prefix := range a.in.request.Prune {
		fmt.Fprintln(h, prefix.Table.Name, prefix.Text)
	}
	return fmt.Sprintf("%s %x", a.bucket.Name(), h.Sum(nil)[:12]) + createdAt + a.created()
}

// openUndo reads what earlier runs saved. It returns nil if there is to be no undo file.
func (a *applying) openUndo() (*undoFile, error) {
	if a.f.undo == "" {
		return nil, nil
	}
	u := &undoFile{label: a.undoLabel()}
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
	return u, a.readEarlier(u)
}

func (a *applying) readEarlier(u *undoFile) error {
	earlier := newApplyInput(a.in.schema)
	earlier.reader.Each = func(r rowtext.Row) (err error) {
		r.Name = earlier.tables[r.Table].Name
		r.Key, err = earlier.keyOf(r)
		u.earlier = append(u.earlier, r)
		return err
	}
	earlier.reader.ReadPath(a.f.undo)
	short, _, _ := strings.Cut(u.label, createdAt)

	var label string
	if labels := earlier.reader.Undoes; len(labels) == 1 {
		label = incompleteMark.ReplaceAllString(labels[0], "")
		u.earlierRange = revertRangeOf(labels[0])
	}
	if label != u.label && label != short {
		return cli.Usage("give --undo another name, or remove the file", "%s exists, and is not the undo file of this apply", a.f.undo)
	}
	return earlier.reader.Err()
}

// saveUndoOfPlan saves the undo of every change, before any is written.
func (a *applying) saveUndoOfPlan(u *undoFile) error {
	if u == nil {
		return nil
	}
	if err := a.saveUndo(u, plan.Pending); err != nil {
		return &cli.Error{Code: cli.ExitFailed, Err: fmt.Errorf("save %s: %w", a.f.undo, err), Advice: "nothing was written; --undo needs a folder that exists and is writable"}
	}
	a.result.Undo = a.f.undo
	return nil
}

// trimUndo removes the changes that were certainly not written. Undoing those would replace the rows of other writers.
func (a *applying) trimUndo(u *undoFile) {
	if u == nil {
		return
	}
	if err := a.saveUndo(u, plan.Done, plan.Unknown); err != nil {
		fmt.Fprintf(a.Stderr, "fold: %s also undoes changes that were not written, since it could not be saved again: %v\n", cli.Quote(a.f.undo), err)
	}
}

// finishUndo adds the apply's last revision to an incomplete undo file, so that its fold revert spares later writes.
func (a *applying) finishUndo(u *undoFile) {
	if u == nil || u.leftOut == nil {
		return
	}
	if err := a.saveUndo(u, plan.Done); err != nil {
		a.warn("%s lacks the apply's last revision, since it could not be saved again: %v", cli.Quote(a.f.undo), err)
	}
}

// saveUndo saves the rows of earlier runs, and the undo of the changes of other keys that are in the given states.
// It returns once the file is on disk.
func (a *applying) saveUndo(u *undoFile, states ...plan.State) error {
	a.prog.step("saving the undo file")
	format := rowtext.YAML
	if rowtext.IsJSON(a.f.undo) {
		format = rowtext.JSONLines
	}

	label := u.label
	leftOut := a.rangeLeftOut(u, states)
	if leftOut != nil { // earlier versions expect the time at the end
		label = strings.Replace(label, createdAt, leftOut.mark()+createdAt, 1)
	}

	var text bytes.Buffer
	printer := rowtext.NewPrinter(&text, format, a.in.schema.Types)
	if err := printer.MarkUndo(label); err != nil {
		return err
	}
	for row := range a.undoRows(u, states) {
		if err := printer.Print(row); err != nil {
			return err
		}
		if text.Len() > rowtext.MaxFileBytes {
			return fmt.Errorf("it exceeds the limit of %d MiB; apply the rows in parts", rowtext.MaxFileBytes>>20)
		}
	}
	if err := replaceDurably(a.f.undo, text.Bytes()); err != nil {
		return err
	}
	u.leftOut = leftOut
	return nil
}

func (a *applying) undoRows(u *undoFile, states []plan.State) iter.Seq[rowtext.Row] {
	return func(yield func(rowtext.Row) bool) {
		saved := u.savedKeys()
		again := map[string]*plan.Change{}
		for i := range a.plan.Changes {
			if c := &a.plan.Changes[i]; saved[c.Key] && slices.Contains(states, c.State) {
				again[c.Key] = c
			}
		}
		for _, row := range u.earlier {
			if c := again[row.Key]; c != nil && row.Applied != "" { // the value of either run may be the stored one
				row.Applied = appliedBy(a.in.tables[c.Table.Schema], c).and(strings.Fields(row.Applied)).String()
			}
			if !yield(row) {
				return
			}
		}
		for i := range a.plan.Changes {
			c := &a.plan.Changes[i]
			isWritable := kv.WritableKey(c.Key) == nil // otherwise its put would fail the whole undo
			if saved[c.Key] || !isWritable || c.Kind == plan.Renew || !slices.Contains(states, c.State) {
				continue
			}
			if a.mayReplaceKept(c) { // a delete could remove a row that existed before
				continue
			}
			if !yield(undoRow(a.in.tables[c.Table.Schema], c)) {
				return
			}
		}
	}
}

// noteExpired reports the rows of an undo file that are left out, since their values have expired.
func (a *applying) noteExpired(ctx context.Context) {
	expired := a.plan.Expired
	if len(expired) == 0 {
		return
	}
	a.warn("the undo leaves out %s: %s",
		counted(len(expired), "row whose value has expired", "rows whose values have expired"), fit(expired, 400))

	exists := func(key string) bool {
		last, err := bucket.CurrentEntry(ctx, a.bucket, key)
		return err != nil || last.Op == kv.OpPut
	}
	if i := slices.IndexFunc(expired, exists); i >= 0 {
		a.notUndone = failure("if the row should be gone, remove it with fold delete",
			"the change is not fully undone: key %q has a later value than the one that has expired", expired[i])
	}
}

// undoRow returns the row that takes a change back.
func undoRow(t *tables.Table, c *plan.Change) rowtext.Row {
	r := rowtext.Row{Table: t.Schema, Name: t.Name, Key: c.Key, Vars: map[string]string{}, Delete: !c.Old.Exists()}
	r.Applied = appliedBy(t, c).String()
	texts, _ := t.Vars(c.Key) // without them, the key is printed
	for i, text := range texts {
		r.Vars[t.Schema.Vars[i].Name] = text
	}
	if !r.Delete {
		r.Raw, r.ContentType, r.TTL = c.Old.Bytes, c.Old.ContentType, c.Old.TTL
		if !t.Schema.OutlivesTTLs {
			r.Expires = deadlineOf(c.Old.At(c.Key))
		}
		r.Message = losslessMessage(t, c.Key, c.Old.Value, r.Vars)
		t.Codec.ClearStatus(r.Message)
		if value, contentType, err := t.Codec.WithStatusOf(c.Old.At(c.Key), nil); err == nil { // a plan ignores a status that stays in $raw
			r.Raw, r.ContentType = value, contentType
		}
	}
	return r
}

// losslessMessage returns the message of a value if the schema's fields give the same bytes again, and otherwise nil.
func losslessMessage(t *tables.Table, key string, v plan.Value, vars map[string]string) proto.Message {
	m, err := decodeValue(t, key, v)
	if err != nil {
		return nil
	}
	if _, found := rowcodec.UnknownField(m); found { // also inside an Any, whose bytes would stay as they are below
		return nil
	}
	wire, err := proto.Marshal(m)
	if err != nil || (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(wire, m) != nil {
		return nil
	}
	if t.Codec.HasSecrets() && bytes.Contains(wire, []byte(secret.Placeholder)) { // it would be read as "keep the stored value"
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
	return disk.Replace(path, f, content, disk.SyncAll)
}
