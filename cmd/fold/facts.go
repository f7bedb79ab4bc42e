package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// cursorFacts is the JSON form of a cursor.
type cursorFacts struct {
	Revision     uint64     `json:"revision,string"`
	SeenEvicting bool       `json:"seen_evicting"`
	WrittenAt    *time.Time `json:"written_at,omitempty"`
}

func cursorOf(c kv.Cursor) cursorFacts {
	return cursorFacts{Revision: c.Revision(), SeenEvicting: c.SeenEvicting, WrittenAt: optionalTime(c.Written())}
}

func (c cursorFacts) String() string {
	text := "none"
	if c.Revision > 0 {
		text = strconv.FormatUint(c.Revision, 10)
	}
	if c.WrittenAt != nil {
		text += ", written at " + stamp(*c.WrittenAt)
	}
	if c.SeenEvicting {
		text += ", and the bucket may have evicted current values"
	}
	return text
}

// logFacts identifies the log that a fold was built from.
type logFacts struct {
	Created time.Time `json:"created"`
	// UnixNano is Created in the form in which identities are compared.
	UnixNano int64 `json:"created_unix_nano,string"`
	AgeLimit int64 `json:"age_limit_nanos,string"`
	Samples  int   `json:"samples"`
}

func logOf(i kv.LogIdentity) *logFacts {
	if i.CreatedUnixNano == 0 {
		return nil
	}
	return &logFacts{
		Created: time.Unix(0, i.CreatedUnixNano).UTC(), UnixNano: i.CreatedUnixNano, AgeLimit: i.AgeLimit, Samples: len(i.Samples),
	}
}

func (l *logFacts) String() string {
	if l == nil {
		return "not recorded"
	}
	text := "created at " + stamp(l.Created)
	if l.AgeLimit > 0 {
		text += fmt.Sprintf(", keeps values for %v", time.Duration(l.AgeLimit))
	}
	return text
}

type pendingAudit struct {
	Why  string `json:"why"`
	UpTo uint64 `json:"up_to,string"`
}

func pendingAuditOf(o kv.PendingAudit) *pendingAudit {
	if o == (kv.PendingAudit{}) {
		return nil
	}
	return &pendingAudit{Why: o.Why.String(), UpTo: o.At}
}

// storeFacts describes a store and the fold in it.
type storeFacts struct {
	Path    string            `json:"path"`
	Backend string            `json:"backend"`
	Format  string            `json:"format"`
	Bytes   uint64            `json:"disk_bytes"`
	Bucket  string            `json:"bucket"`
	Scope   string            `json:"scope"`
	Cursor  cursorFacts       `json:"cursor"`
	Log     *logFacts         `json:"log,omitempty"`
	Audit   *pendingAudit     `json:"owed,omitempty"`
	Schemas map[string]string `json:"schemas"`
	// Rows counts all keys, and Rejected those whose latest value a table rejected. Counts groups the rows by the first
	// token of their key.
	Rows     uint64 `json:"rows"`
	Rejected uint64 `json:"rejected"`
	// Unconfirmed counts the rows that may have been deleted while the fold missed updates.
	Unconfirmed uint64            `json:"unconfirmed,omitempty"`
	Counts      map[string]uint64 `json:"counts"`
	Digest      string            `json:"digest"`
}

// readStore scans a whole store.
func readStore(ctx context.Context, path string, s store.Store, prog *progress) (f storeFacts, err error) {
	snap, err := s.Snapshot()
	if err != nil {
		return f, err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	info := s.Info()
	f = storeFacts{Path: path, Backend: info.Backend, Format: info.Format, Bytes: s.Stats().DiskBytes, Cursor: cursorOf(snap.Cursor())}
	if err := f.readMeta(snap); err != nil {
		return f, err
	}
	prog.step("counting the rows")
	if err := f.count(ctx, snap, prog); err != nil {
		return f, err
	}
	prog.step("hashing the rows")
	digest, err := runtime.DigestOf(ctx, snap)
	f.Digest = digest.String()
	return f, err
}

func (f *storeFacts) readMeta(g store.Snapshot) (err error) {
	if f.Unconfirmed, err = store.CountUnconfirmed(g); err != nil {
		return err
	}
	facts, err := layout.ReadFacts(g, g.Cursor())
	if err != nil {
		return err
	}
	f.Bucket, f.Scope, f.Log, f.Audit = facts.Bucket, string(facts.Scope), logOf(facts.Log), pendingAuditOf(facts.Audit)
	f.Schemas, err = layout.Schemas(g)
	return err
}

func (f *storeFacts) count(ctx context.Context, g store.Getter, prog *progress) error {
	f.Counts = map[string]uint64{}
	return each(g, []byte{byte(store.SpaceData)}, func(key, value []byte) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		rec, err := store.ParseRecord(value)
		if err != nil {
			return fmt.Errorf("key %q: %w", store.NATSKey(key), err)
		}
		first, _, _ := strings.Cut(store.NATSKey(key), ".")
		f.Counts[first]++
		f.Rows++
		prog.rows.Add(1)
		if rec.Rejected {
			f.Rejected++
		}
		return nil
	})
}

// each calls do for each entry with the prefix, in order. The bytes are valid only during the call.
func each(g store.Getter, prefix []byte, do func(key, value []byte) error) (err error) {
	it, err := g.Iter(store.IterOptions{Lower: prefix, Upper: store.PrefixEnd(prefix)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for it.Next() {
		value, err := it.Value()
		if err != nil {
			return err
		}
		if err := do(it.Key(), value); err != nil {
			return err
		}
	}
	return it.Err()
}

func (f *storeFacts) print(w io.Writer) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	cli.Line(t, "store", fmt.Sprintf("%s, format %s, %d bytes", f.Backend, f.Format, f.Bytes))
	cli.Line(t, "bucket", orNone(f.Bucket))
	cli.Line(t, "scope", orNone(f.Scope))
	cli.Line(t, "cursor", f.Cursor.String())
	cli.Line(t, "log", f.Log.String())
	if f.Audit != nil {
		cli.Line(t, "pending audit", fmt.Sprintf("%s, up to revision %d", f.Audit.Why, f.Audit.UpTo))
	}
	cli.Line(t, "schemas", strings.Join(slices.Sorted(maps.Keys(f.Schemas)), ", "))
	cli.Line(t, "rows", fmt.Sprintf("%d, %d of them rejected", f.Rows, f.Rejected))
	cli.Line(t, "unconfirmed", unlessZero(f.Unconfirmed, "row", "rows"))
	for _, first := range slices.Sorted(maps.Keys(f.Counts)) {
		cli.Line(t, "  "+cli.Quote(first), strconv.FormatUint(f.Counts[first], 10))
	}
	cli.Line(t, "digest", f.Digest)
	_ = t.Flush() // to a buffer
}

func orNone(text string) string {
	if text == "" {
		return "not recorded"
	}
	return cli.Cell(text)
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

func optionalTime(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	t = t.UTC()
	return &t
}
