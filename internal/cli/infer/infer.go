// Package infer derives a schema from the keys and values of a bucket.
//
// A Sample selects entries. Infer groups their keys into patterns (split.go), names the variables (variables.go), finds
// a type for the values of each pattern (types.go, maps.go, binary.go) and prints a .proto file. Those steps guess, so the report
// does not depend on them: check.go compiles the file and passes each entry through the runtime's codecs.
package infer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/runtime/kv"
)

// Options configure Infer.
type Options struct {
	// Bucket is the logical bucket. It is required.
	Bucket string
	// Package is the proto package. The default is the bucket's name followed by ".v1".
	Package string
	// GoPackage is the go_package option. The default is the package's folder in Module's gen folder.
	GoPackage string
	// Module is the path of the user's Go module. The default is example.com/app.
	Module string
	// Keys are patterns to use as they are. Patterns for the other keys are inferred.
	Keys []string
	// Messages are the types that binary values may have.
	Messages []protoreflect.MessageDescriptor
	// Typed keeps the type of a table's JSON documents even if a few sound values of another kind then don't fit.
	Typed bool
	// Expires is true if the bucket has a max age or discards old values.
	Expires bool
}

var (
	bucketName  = regexp.MustCompile(`^[-\w]+$`)
	packageName = regexp.MustCompile(`^[A-Za-z]\w*(\.[A-Za-z]\w*)*$`)
	goPackage   = regexp.MustCompile(`^\w[-\w.~+]*(/[-\w.~+]+)*(;[A-Za-z_]\w*)?$`)
)

// Validate returns an error if an option is invalid.
func (o Options) Validate() error {
	switch {
	case !bucketName.MatchString(o.Bucket):
		return fmt.Errorf("bucket name %q must consist of A-Z a-z 0-9 _ -", o.Bucket)
	case o.Package != "" && !packageName.MatchString(o.Package):
		return fmt.Errorf("package %q is not a proto package such as acme.edge.v1", o.Package)
	case o.GoPackage != "" && !goPackage.MatchString(o.GoPackage):
		return fmt.Errorf("the Go package %q is not an import path such as example.com/app/gen/edge/v1", o.GoPackage)
	}
	_, err := givenTables(o.Keys)
	return err
}

func (o Options) withDefaults() Options {
	name := identifier(o.Bucket, "bucket")
	if name == "fold" || name == "google" || name == "internal" || name == "vendor" {
		name += "_bucket"
	}
	o.Package = cmp.Or(o.Package, name+".v1")
	parts := strings.Split(o.Package, ".")
	o.GoPackage = cmp.Or(o.GoPackage, fmt.Sprintf("%s/gen/%s;%s", cmp.Or(o.Module, "example.com/app"),
		strings.Join(parts, "/"), squash(strings.Join(parts[max(0, len(parts)-2):], ""))))
	return o
}

// Result is a schema, and how it reads the sample.
type Result struct {
	Proto string `json:"proto"`
	// Read counts all entries, and Sampled those that were checked.
	Read    int      `json:"read"`
	Sampled int      `json:"sampled"`
	Tables  []Table  `json:"tables"`
	Misfits []Misfit `json:"misfits"`
	// Notes are decisions for the user to review.
	Notes []string `json:"notes"`
}

// Table describes one table of a Result.
type Table struct {
	Message string `json:"message"`
	Pattern string `json:"pattern"`
	Codec   string `json:"codec"`
	// Keys counts the sampled keys that match the pattern, including the Misfits.
	Keys    int `json:"keys"`
	Misfits int `json:"misfits"`
}

// Misfit is a key that a fold would reject, skip or read inexactly. Reason never quotes the value.
type Misfit struct {
	Key    string `json:"key"`
	Reason string `json:"reason"`
}

// table is a table while it is being inferred.
type table struct {
	pattern pattern
	rows    []*row
	message *message
	codec   string // without CODEC_
	fills   bool
	parts   []string // the table's part options
	notes   []string
}

// Infer returns a schema for the sample. The same sample always gives the same result.
func Infer(ctx context.Context, s *Sample, o Options) (*Result, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	o = o.withDefaults()
	entries := s.entries()
	if len(entries) == 0 {
		return nil, errors.New("there are no keys to infer a schema from")
	}
	r := &Result{Read: s.read, Sampled: len(entries), Misfits: []Misfit{}, Notes: []string{}}
	var rows []*row
	for _, e := range entries {
		if invalid, ok := errors.AsType[*kv.KeyError](kv.ValidKey(e.Key)); ok {
			r.Misfits = append(r.Misfits, Misfit{e.Key, invalid.Detail})
		} else {
			rows = append(rows, newRow(e, len(o.Messages) > 0))
		}
	}
	if len(rows) == 0 {
		return nil, fmt.Errorf("no key is valid in a bucket; the first is %.100q: %s", r.Misfits[0].Key, r.Misfits[0].Reason)
	}
	tables, err := findTables(rows, o.Keys)
	if err != nil {
		return nil, err
	}
	taken, ids := names{}, idsOf(rows)
	for _, t := range tables {
		t.message = newMessage(t.name(o.Bucket, taken))
		t.message.ids = ids
		t.describeValues(o)
		t.noteDoubts()
		t.describeKey()
		for _, note := range t.notes {
			r.Notes = append(r.Notes, t.message.name+": "+note)
		}
	}
	if o.Expires {
		r.Notes = append(r.Notes, "the bucket has a max age or discards old values, so each table has "+
			"on_age_out: ON_AGE_OUT_DROP; to keep the evicted rows instead, remove that and pass "+
			"fold.KeepEvictedRows() (docs/guides/repair.md)")
	}
	r.Proto = printFile(tables, o)
	if err := r.check(ctx, rows); err != nil {
		return nil, fmt.Errorf("check the schema: %w", err)
	}
	slices.SortFunc(r.Misfits, func(a, b Misfit) int { return strings.Compare(a.Key, b.Key) })
	return r, nil
}

func count[T any](all []T, f func(T) bool) (n int) {
	for _, v := range all {
		if f(v) {
			n++
		}
	}
	return n
}

func every[T any](all []T, f func(T) bool) bool {
	return !slices.ContainsFunc(all, func(v T) bool { return !f(v) })
}

func most[T any](all []T, f func(T) bool) bool { return 2*count(all, f) > len(all) }

func partition[T any](all []T, f func(T) bool) (yes, no []T) {
	for _, v := range all {
		if f(v) {
			yes = append(yes, v)
		} else {
			no = append(no, v)
		}
	}
	return yes, no
}
