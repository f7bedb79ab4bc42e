package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/runtime/store"
)

type diffFlags struct {
	commonFlags
	examples int
	values   bool
}

// difference is the result of comparing two stores. A row is a key with its latest value and revision.
type difference struct {
	A side `json:"a"`
	B side `json:"b"`
	// Same reports whether the rows are equal, regardless of the cursors.
	Same     bool         `json:"same"`
	Equal    uint64       `json:"equal"`
	OnlyA    uint64       `json:"only_a"`
	OnlyB    uint64       `json:"only_b"`
	Differ   uint64       `json:"differ"`
	Examples []rowExample `json:"examples"`

	// valuesOnly is true if rows with the same value are equal, whatever their revisions.
	valuesOnly bool
}

type side struct {
	Path   string      `json:"path"`
	Bucket string      `json:"bucket"`
	Scope  string      `json:"scope"`
	Cursor cursorFacts `json:"cursor"`
	Log    *logFacts   `json:"log,omitempty"`
}

// rowExample is one key; the revision of a side that lacks it is 0.
type rowExample struct {
	Key string `json:"key"`
	A   uint64 `json:"a_revision,string"`
	B   uint64 `json:"b_revision,string"`
}

func (p *program) diffVerb() *cobra.Command {
	f := &diffFlags{}
	c := p.verb("diff A B", "Compare the rows of two stores or artifacts",
		`Open two stores or artifacts read-only and compare their rows: each key with its latest value and revision.
Exit with 1 if they differ.

A value that is written again gets a new revision. So add --values to compare a store from before fold restore-bucket,
such as a safety copy, with one from after it.`, 2, &f.json, func(ctx context.Context, args []string) error {
			return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error { return p.diff(ctx, f, args[0], args[1], prog) })
		})
	c.Flags().IntVar(&f.examples, "examples", 10, "maximum keys to list for each kind of difference")
	c.Flags().BoolVar(&f.values, "values", false, "compare only the values, and ignore their revisions")
	f.commonFlags.add(c, 30*time.Minute)
	return c
}

func (p *program) diff(ctx context.Context, f *diffFlags, a, b string, prog *progress) (err error) {
	if f.examples < 0 {
		return cli.Usage("use 0 to list no keys", "--examples must not be negative, got %d", f.examples)
	}
	if err := checkFolders(a, b); err != nil {
		return err
	}
	prog.step("opening the stores")
	as, err := openOrCopy(ctx, a, storeAuto, openStore)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, as.Close()) }()
	bs := as
	if !sameFile(a, b) { // a store can't be locked twice
		if bs, err = openOrCopy(ctx, b, storeAuto, openStore); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, bs.Close()) }()
	}
	d := &difference{Examples: []rowExample{}, valuesOnly: f.values}
	if d.A, err = sideOf(a, as); err != nil {
		return err
	}
	if d.B, err = sideOf(b, bs); err != nil {
		return err
	}
	prog.step("comparing")
	if err := d.compare(ctx, as, bs, uint64(f.examples), prog); err != nil {
		return err
	}
	if f.json {
		p.PrintJSON(d)
	} else {
		d.print(p.Result, p.Width)
	}
	if !d.Same {
		return errReported
	}
	return nil
}

func sameFile(a, b string) bool {
	ai, aErr := os.Stat(a)
	bi, bErr := os.Stat(b)
	return aErr == nil && bErr == nil && os.SameFile(ai, bi)
}

func sideOf(path string, s store.Store) (side, error) {
	f := storeFacts{}
	err := f.readMeta(s)
	return side{Path: path, Bucket: f.Bucket, Scope: f.Scope, Cursor: cursorOf(s.Cursor()), Log: f.Log}, err
}

// rows walks the rows of a store.
type rows struct {
	it  store.Iterator
	key []byte // nil at the end
	rec store.Record
}

func rowsOf(g store.Getter) (*rows, error) {
	lower := []byte{byte(store.SpaceData)}
	it, err := g.Iter(store.IterOptions{Lower: lower, Upper: store.PrefixEnd(lower)})
	return &rows{it: it}, err
}

func (r *rows) next() error {
	r.key = nil
	if !r.it.Next() {
		return r.it.Err()
	}
	value, err := r.it.Value()
	if err != nil {
		return err
	}
	if r.rec, err = store.ParseRecord(value); err != nil {
		return fmt.Errorf("key %q: %w", store.NATSKey(r.it.Key()), err)
	}
	r.key = r.it.Key()
	return nil
}

func (r *rows) revision() uint64 { return r.rec.Version.Seq() }

func (d *difference) compare(ctx context.Context, as, bs store.Getter, most uint64, prog *progress) (err error) {
	a, err := rowsOf(as)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.it.Close()) }()
	b, err := rowsOf(bs)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.it.Close()) }()
	err = errors.Join(a.next(), b.next())
	for err == nil && (a.key != nil || b.key != nil) {
		prog.rows.Add(1)
		if err = ctx.Err(); err == nil {
			err = d.step(a, b, most)
		}
	}
	d.Same = d.OnlyA+d.OnlyB+d.Differ == 0
	return err
}

// step compares and advances past the smaller of the two current keys.
func (d *difference) step(a, b *rows, most uint64) error {
	order := bytes.Compare(a.key, b.key)
	switch {
	case b.key == nil || a.key != nil && order < 0:
		d.add(&d.OnlyA, rowExample{store.NATSKey(a.key), a.revision(), 0}, most)
		return a.next()
	case a.key == nil || order > 0:
		d.add(&d.OnlyB, rowExample{store.NATSKey(b.key), 0, b.revision()}, most)
		return b.next()
	case (d.valuesOnly || a.rec.Version == b.rec.Version) && bytes.Equal(a.rec.Value, b.rec.Value):
		d.Equal++
	default:
		d.add(&d.Differ, rowExample{store.NATSKey(a.key), a.revision(), b.revision()}, most)
	}
	return errors.Join(a.next(), b.next())
}

func (d *difference) add(n *uint64, e rowExample, most uint64) {
	if *n++; *n <= most {
		d.Examples = append(d.Examples, e)
	}
}

func (d *difference) print(w io.Writer, width int) {
	verdict := "hold the same rows"
	if !d.Same {
		verdict = "differ"
	}
	fmt.Fprintf(w, "A in %s and B in %s %s.\n\n", d.A.Path, d.B.Path, verdict)
	t := cli.Table{Width: width, Keys: 1}
	t.Add("", "A", "B")
	pair := func(name, a, b string) { t.Add(name+":", a, b) }
	pair("bucket", orNone(d.A.Bucket), orNone(d.B.Bucket))
	pair("scope", orNone(d.A.Scope), orNone(d.B.Scope))
	pair("cursor", d.A.Cursor.String(), d.B.Cursor.String())
	pair("log", d.A.Log.String(), d.B.Log.String())
	pair("rows only there", fmt.Sprint(d.OnlyA), fmt.Sprint(d.OnlyB))
	t.Print(w)
	fmt.Fprintf(w, "\n%s the same, and %s.\n", counted(d.Equal, "row is", "rows are"), counted(d.Differ, "differs", "differ"))
	if len(d.Examples) == 0 {
		return
	}
	fmt.Fprintln(w)
	t = cli.Table{Width: width, Keys: 1}
	t.Add("KEY", "REVISION IN A", "REVISION IN B")
	for _, e := range d.Examples {
		t.Add(cli.Quote(e.Key), revision(cursorFacts{Revision: e.A}), revision(cursorFacts{Revision: e.B}))
	}
	t.Print(w)
}
