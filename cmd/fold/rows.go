package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/rowtext"
	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/store"
)

type rowsFlags struct {
	commonFlags
	schema         string
	keys, rejected bool
	unconfirmed    bool
	showSecrets    bool
	limit          uint64
}

// rowLine is one line of fold rows --json. Without --keys it has one of Message, Value, Bytes and Redacted.
type rowLine struct {
	Key         string          `json:"key"`
	Revision    uint64          `json:"revision,string"`
	Time        *time.Time      `json:"time,omitempty"`
	ContentType string          `json:"content_type,omitempty"`
	Table       string          `json:"table,omitempty"`
	Message     json.RawMessage `json:"message,omitempty"`
	Value       *string         `json:"value,omitempty"`
	Bytes       []byte          `json:"value_base64,omitempty"`
	Redacted    bool            `json:"redacted,omitempty"`
	DecodeError string          `json:"decode_error,omitempty"`
	Rejected    bool            `json:"rejected,omitempty"`
	Code        string          `json:"code,omitempty"`
	Field       string          `json:"field,omitempty"`
	Detail      string          `json:"detail,omitempty"`
	Accepted    *rowLine        `json:"accepted,omitempty"`
	Unconfirmed bool            `json:"unconfirmed,omitempty"`
}

func (p *program) rowsVerb() *cobra.Command {
	const use = "rows " + selectionUse
	f := &rowsFlags{}
	c := p.verb(use, "Print the keys and values of a store or an artifact",
		`Print the rows of a running node, a stopped store or an artifact in key order, from one snapshot.
Each line has the key, the revision and the value, separated by tabs. On a terminal, long values are cut.
With --json, print one object per line.

With a schema, values are printed as JSON, without the fields that BIND_FILL takes from the key. Without one, a
value that is not plain text is printed as a quoted Go string. A value is followed by "rejected" or "unconfirmed"
where that applies.`+selectionHelp, 1, &f.json, func(ctx context.Context, args []string) error {
			return p.work(ctx, &f.commonFlags, func(ctx context.Context, prog *progress) error {
				prog.paused.Store(true) // reports would mix with the rows
				return p.printRows(ctx, f, args)
			})
		})
	c.Args = cli.Args(1, math.MaxInt, "fold "+use)
	f.addValueFlags(c)
	c.Flags().BoolVar(&f.rejected, "rejected", false, "print only the keys whose newest value was rejected")
	c.Flags().BoolVar(&f.unconfirmed, "unconfirmed", false,
		"print only the rows that may be stale, because the node missed updates that were then evicted")
	c.Flags().Uint64Var(&f.limit, "limit", 0, "print at most this `number` of rows (default all)")
	f.commonFlags.add(c, time.Hour)
	return c
}

// addValueFlags adds the flags that control how values are printed.
func (f *rowsFlags) addValueFlags(c *cobra.Command) {
	c.Flags().StringVar(&f.schema, "schema", "", "`path` of a folder of proto files, or of an image (for a table, default $FOLD_SCHEMA or the buf workspace)")
	c.Flags().BoolVar(&f.keys, "keys", false, "print no values")
	addSecretsFlag(c, &f.showSecrets)
}

// prefixArg returns the optional second argument. It accepts the NATS form "route.>" for "route.".
func prefixArg(args []string) (string, error) {
	if len(args) < 2 {
		return "", nil
	}
	prefix := strings.TrimSuffix(args[1], ">")
	if args[1] == "" || strings.ContainsAny(prefix, "*>") { // an empty one is probably an unset shell variable
		return "", cli.Usage("give the beginning of the keys, such as route.acme., or leave it out", "invalid prefix %q", args[1])
	}
	return prefix, nil
}

var errEnoughRows = errors.New("enough rows")

func (p *program) printRows(ctx context.Context, f *rowsFlags, args []string) error {
	var keys keyPrefix
	tables, err := p.selectKeys(ctx, &keys, f.schema, args)
	if err != nil {
		return err
	}
	out, n := bufio.NewWriter(p.Stdout), uint64(0)
	query := foldhttp.RowQuery{Prefix: keys.text, Filter: keys.filter, Rejected: f.rejected, Unconfirmed: f.unconfirmed}
	err = eachRow(ctx, args[0], query, func(row foldhttp.Row) error {
		if !keys.takes(row.Key) {
			return nil
		}
		text, err := f.format(&row, tables, p.Width)
		if err == nil {
			_, err = fmt.Fprintln(out, text)
		}
		if n++; n == f.limit {
			return cmp.Or(err, errEnoughRows)
		}
		return err
	})
	isNarrowed := f.rejected || f.unconfirmed
	if err == nil && isNarrowed && !keys.found && len(args) > 1 {
		err = keys.findAny(ctx, args[0])
	}
	if err = cmp.Or(out.Flush(), err); errors.Is(err, errEnoughRows) || errors.Is(err, syscall.EPIPE) {
		return nil
	}
	if err = cmp.Or(err, keys.checkFound()); err == nil && !keys.found && keys.table == nil && keys.text != "" {
		fmt.Fprintf(p.Stderr, "fold: warning: no NATS key in the store begins with %q; to name a table, write it as in the proto file\n", keys.text)
		p.explainEscapes(args[0], keys.text)
	}
	if err == nil {
		keys.warnOfNoMatch(p.Stderr)
	}
	return err
}

// findAny looks for one row that k takes, to tell a selection without rejected rows from a mistyped one.
// It returns errEnoughRows if there is one.
func (k *keyPrefix) findAny(ctx context.Context, path string) error {
	return eachRow(ctx, path, foldhttp.RowQuery{Prefix: k.text, Filter: k.filter}, func(row foldhttp.Row) error {
		if k.takes(row.Key) {
			return errEnoughRows
		}
		return nil
	})
}

// explainEscapes says how the fields in a prefix that matches no key may have to be written.
func (p *program) explainEscapes(path, prefix string) {
	first, fields, _ := strings.Cut(prefix, ".")
	if fields == "" {
		return
	}

	escaped := []byte(first)
	for token := range strings.SplitSeq(fields, ".") {
		escaped = append(escaped, '.')
		if _, err := keyenc.ParseESC(token); err == nil || token == "" {
			escaped = append(escaped, token...)
		} else {
			escaped = keyenc.AppendESC(escaped, token)
		}
	}

	hint := "by default the fields of a key are escaped, and a dot inside one is written /2E"
	if string(escaped) != prefix {
		hint += "; try " + p.backquoted("rows", path, string(escaped))
	}
	fmt.Fprintln(p.Stderr, "hint:", hint)
}

// eachRow reads a store or an artifact, or else the socket of the fold that has the store open.
func eachRow(ctx context.Context, path string, q foldhttp.RowQuery, do func(foldhttp.Row) error) error {
	s, openErr := openStore(path, storeAuto)
	if openErr == nil {
		return cmp.Or(q.Scan(ctx, s, do), s.Close())
	}
	if errors.Is(openErr, store.ErrLocked) {
		if _, err := foldhttp.NewClient(path).Query(ctx, q, do); !errors.Is(err, foldhttp.ErrNotServing) {
			return err
		}
	}
	return lockedError(openErr)
}

// codecs are the tables that a store has, and the others of a schema. Tables of different buckets may match the same key.
type codecs struct {
	own, others []*rowcodec.Table
	secrets     rowcodec.SecretKeys // of the store, for the values in its journal
}

// find returns the table of a key, or nil. Of a.{id} and a.meta, which can both match, it prefers one whose encodings fit.
func (c codecs) find(key string) (first *rowcodec.Table) {
	for _, tables := range [][]*rowcodec.Table{c.own, c.others} {
		for _, t := range tables {
			if t.Schema.Matches(key) {
				first = cmp.Or(first, t)
				if t.Schema.Accepts(key) {
					return t
				}
			}
		}
		if first != nil {
			break
		}
	}
	return first
}

// codecsOf compiles the tables of a descriptor set for the store at path.
func codecsOf(ctx context.Context, schemaFile, path string) (all codecs, err error) {
	messages, err := tablesOf(ctx, schemaFile)
	if messages == nil {
		return all, err
	}
	own := probe(ctx, path, time.Minute, true)
	for _, md := range messages {
		c, err := rowcodec.Compile(dynamicpb.NewMessageType(md))
		if err != nil {
			return all, err
		}
		if own.hasTable(c.Schema) {
			all.own = append(all.own, c)
		} else {
			all.others = append(all.others, c)
		}
	}
	return all, nil
}

func (f *rowsFlags) format(row *foldhttp.Row, tables codecs, width int) (string, error) {
	l := f.line(row.Key, row, tables)
	switch {
	case f.json:
		b, err := json.Marshal(l)
		return cli.EscapeJSON(string(b)), err
	case f.keys:
		return cli.Quote(l.Key), nil
	}
	values := []string{l.text(row.Value)}
	if l.Rejected {
		values = append(values, "rejected")
	}
	if l.Unconfirmed {
		values = append(values, "unconfirmed")
	}
	text := cli.TabbedLine(width, fmt.Sprintf("%s\t%d", cli.Quote(l.Key), l.Revision), values...)
	switch {
	case l.Code == "":
		return text, nil
	case width > 0: // the reason may end in a command, so it is not cut
		return text + "\n  " + reasonText(l.Code, l.Field, l.Detail), nil
	}
	return text + "\t" + reasonText(l.Code, l.Field, l.Detail), nil
}

// text returns the decoded message, or else the raw value, as one cell.
func (l *rowLine) text(raw []byte) string {
	if l.Redacted {
		return secret.Placeholder
	}
	value := cli.EscapeJSON(string(l.Message))
	if value == "" {
		if value = string(raw); cli.Cell(value) != value || value == "" || value[0] == '"' {
			value = strconv.Quote(value)
		}
	}
	return value
}

func (f *rowsFlags) line(key string, row *foldhttp.Row, tables codecs) *rowLine {
	l := &rowLine{Key: key, Revision: row.Revision, Time: optionalTime(row.Time), ContentType: row.ContentType, Rejected: row.Rejected, Unconfirmed: row.Unconfirmed}
	if f.keys {
		return l
	}
	if row.Accepted != nil {
		l.Accepted = f.line(key, row.Accepted, tables)
	}
	t := tables.find(key)
	hide := !f.showSecrets && t != nil && t.HasSecrets()
	l.Code, l.Field, l.Detail = row.Code, row.Field, row.Detail
	if hide && l.Detail != "" {
		l.hideSecretsOfReason(row, t)
	}
	if row.Secret && !f.showSecrets && !hide { // there is no schema, or an older one than the store's
		l.Redacted = true
		return l
	}
	if err := l.decode(row, t, hide); err != nil {
		l.DecodeError = err.Error()
	}
	switch {
	case l.Message != nil:
	case hide, !f.showSecrets && t != nil && rowtext.HoldsAny(t.Message.Descriptor()):
		l.Redacted = true
	case utf8.Valid(row.Value):
		l.Value = new(string(row.Value))
	default:
		l.Bytes = row.Value
	}
	return l
}

// hideSecretsOfReason removes the secrets that t marks from the reason. The node has removed only those that its own schema marks.
func (l *rowLine) hideSecretsOfReason(row *foldhttp.Row, t *rowcodec.Table) {
	if !row.Secret {
		l.Field = "" // it may have the key of a secret map
	}
	for r := row; r != nil; r = r.Accepted {
		m := t.New()
		if err := t.Decode(r.Value, r.ContentType, m); err != nil && !row.Secret {
			l.Detail = secret.Placeholder
			return
		}
		l.Detail = secret.ScrubText(l.Detail, m)
	}
}

// decode sets Table and Message unless t is nil.
func (l *rowLine) decode(row *foldhttp.Row, t *rowcodec.Table, hide bool) (err error) {
	if t == nil {
		return nil
	}
	m := t.New()
	l.Table = string(t.Schema.Message)
	if err := t.Decode(row.Value, row.ContentType, m); err != nil {
		return err
	}
	if hide {
		l.Message, err = rowtext.HiddenJSON(t.Schema, m, nil)
		return err
	}
	l.Message, err = rowtext.ShownJSON(m)
	return err
}
