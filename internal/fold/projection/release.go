package projection

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/row/vocabulary"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// Release is what decides a projection's rows, apart from its apply. It judges the rows that another release has computed.
type Release struct {
	Words *vocabulary.Vocabulary
	// HasSecrets is true if a record can hold a secret. Messages then quote nothing of it.
	HasSecrets bool
	Tables     []*rowcodec.Table
	// Loses reports whether a table rejects a stored row, so that apply can't read it.
	Loses func(*kv.Update) bool
	// Skipped returns the reason in the stored rejection of a record, and whether that record was unreadable.
	Skipped func(rejection []byte) (reason string, ok bool)
}

// Fitness says how stored rows compare with those that a release would compute.
type Fitness uint8

const (
	// Sound rows are the same.
	Sound Fitness = iota
	// Doubtful rows may differ, but no event and no row is missing from them.
	Doubtful
	// Wrong rows lack an event that the release can read, or include one row that it can't.
	Wrong
)

// MayGoOn reports whether more records may be applied to such rows. whole is true if the stream has all of its records.
func (f Fitness) MayGoOn(whole bool) bool { return f == Sound || f == Doubtful && !whole }

type verdict struct {
	Fitness
	why string
}

func (v *verdict) add(f Fitness, format string, args ...any) {
	if f > v.Fitness {
		*v = verdict{f, fmt.Sprintf(format, args...)}
	}
}

// NoteRefolds records in s what its migration would hide. refolds has the stored codec of each table that needs a refold.
// former has the stored names of renamed tables.
func (r *Release) NoteRefolds(ctx context.Context, s store.Store, refolds, former map[string]string) error {
	o, err := r.originOf(ctx, s)
	if err != nil {
		return err
	}
	renameKeys(o.Rules, former)
	renameKeys(o.Codecs, former)
	for _, table := range slices.Sorted(maps.Keys(refolds)) {
		o.Doubt = "the schema of table " + table + " has changed"
		if o.Codecs[table] == nil { // otherwise the stored codec may be that of a release which has written nothing
			o.addCodec(table, refolds[table])
		}
	}
	if o.Doubt == "" && len(former) == 0 {
		return nil
	}
	return o.save(ctx, s)
}

// renameKeys renames all keys at once, since one table may take the name that another gives up.
func renameKeys[V any](m map[string]V, former map[string]string) {
	moved := map[string]V{}
	for name, was := range former {
		if v, ok := m[was]; ok {
			moved[name] = v
			delete(m, was)
		}
	}

	maps.Copy(m, moved)
}

// judge returns the origin of the rows in a migrated store, and their verdict. It tries the rows whose keys are under a prefix.
func (r *Release) judge(ctx context.Context, s store.Store, prefix []byte) (*origin, verdict, error) {
	o, err := r.originOf(ctx, s)
	if err != nil {
		return nil, verdict{}, err
	}
	if s.Cursor().IsNone() {
		return &origin{Version: o.Version}, verdict{}, nil
	}
	v := r.compare(o)
	err = store.Each(ctx, s, store.WithPrefix(prefix), func(it store.Iterator) (bool, error) {
		key := store.NATSKey(it.Key())
		newest, err := layout.Newest(s, key)
		if err != nil || newest == nil {
			return true, err
		}
		rec, err := store.ParseRecord(newest)
		if err == nil && r.Loses(rowcodec.PutOf(key, &rec)) {
			v.add(Wrong, "this release rejects the stored row %q", key)
		}
		return v.Fitness != Wrong, err
	})
	return o, v, err
}

// compare returns the verdict on rows with this origin.
func (r *Release) compare(o *origin) (v verdict) {
	if o.Doubt != "" {
		v.add(Doubtful, "%s", o.Doubt)
	}
	if i := slices.IndexFunc(o.Events, r.reads); i >= 0 {
		v.add(Wrong, "an earlier release did not know the event in record %d", o.Events[i].Record)
	}
	if i := slices.IndexFunc(o.Details, r.reads); i >= 0 {
		v.add(Doubtful, "an earlier release has ignored a part of record %d", o.Details[i].Record)
	}
	if max(len(o.Events), len(o.Details)) >= maxSightings && !maps.Equal(o.Meanings, r.Words.Meanings()) {
		v.add(Doubtful, "an earlier release has ignored more parts of records than it could list")
	}
	for _, word := range slices.Sorted(maps.Keys(o.Meanings)) {
		was, is := o.Meanings[word], r.Words.Meanings()[word]
		switch {
		case is == was:
		case o.Undecodable && (is != "" || strings.HasPrefix(was, "required")):
			v.add(Wrong, "an earlier release could not decode some records, and %s has changed", word)
		default:
			v.add(Doubtful, "%s has changed in the schema of the records", word)
		}
	}
	for _, t := range r.Tables {
		name := string(t.Schema.Message)
		if was, ok := o.Rules[name]; ok && was != rulesOf(t) {
			v.add(Doubtful, "the rules of table %s have changed", name)
		}
		for _, codec := range o.Codecs[name] {
			if !readsCodec(t.Schema, codec) {
				v.add(Wrong, "table %s does not read %s, in which its rows were written", name, codec)
			}
		}
	}
	return v
}

func (r *Release) reads(s Sighting) bool { return !r.Words.Lacks(s.Word) }

// adopt makes o the origin of rows that this release goes on with.
func (r *Release) adopt(o *origin) {
	o.Meanings, o.Rules, o.Doubt = r.Words.Meanings(), map[string]string{}, ""
	o.Details = slices.DeleteFunc(o.Details, r.reads)
	for _, t := range r.Tables {
		o.addCodec(string(t.Schema.Message), t.Schema.Codec.String())
		o.Rules[string(t.Schema.Message)] = rulesOf(t)
	}
}

func readsCodec(t *schema.Table, name string) bool {
	written := foldv1.Codec(foldv1.Codec_value[name])
	reads := func(c foldv1.Codec) bool {
		return c == written || c == foldv1.Codec_CODEC_JSON && written == foldv1.Codec_CODEC_PROTOJSON
	}
	return reads(t.Codec) || slices.ContainsFunc(t.AlsoRead, reads)
}

// rulesOption is the number of protovalidate's option on a message, a oneof and a field.
const rulesOption = 1159

// rulesOf returns a digest of a table's protovalidate rules, or "" if the table has no validator.
func rulesOf(t *rowcodec.Table) string {
	if !t.Schema.Validate {
		return ""
	}
	hash, seen := sha256.New(), map[protoreflect.FullName]bool{}
	add := func(d protoreflect.Descriptor) {
		options, _ := proto.MarshalOptions{Deterministic: true}.Marshal(d.Options()) // they were decoded from such bytes
		for number, _, size := protowire.ConsumeField(options); size > 0; number, _, size = protowire.ConsumeField(options) {
			if number == rulesOption {
				hash.Write(append([]byte(d.Name()), options[:size]...))
			}
			options = options[size:]
		}
	}
	var walk func(protoreflect.MessageDescriptor)
	walk = func(md protoreflect.MessageDescriptor) {
		if md == nil || seen[md.FullName()] {
			return
		}
		seen[md.FullName()] = true
		add(md)
		for i := range md.Oneofs().Len() {
			add(md.Oneofs().Get(i))
		}
		for i := range md.Fields().Len() {
			add(md.Fields().Get(i))
			walk(md.Fields().Get(i).Message())
		}
	}
	walk(t.New().ProtoReflect().Descriptor())
	return hex.EncodeToString(hash.Sum(nil)[:12])
}

// ErrUnknownEvent is fold.ErrUnknownEvent.
var ErrUnknownEvent = errors.New("an event is not in the schema")

// TypeChangeHint is the advice for a record with a field whose type has changed.
const TypeChangeHint = "run a release in which the field has the type that the record was written with; " +
	"for another type, add a field with a new name and number"

// UnknownEventHint returns the advice for the text of an ErrUnknownEvent. A status has only that text.
func UnknownEventHint(text string) string {
	if strings.Contains(text, vocabulary.TypeChanged) {
		return TypeChangeHint
	}
	return "run a release whose schema has that event; to ignore it for good, declare its number and name as reserved"
}

type unknownEventError struct{ error }

func (e unknownEventError) Unwrap() error { return e.error }
func (e unknownEventError) Hint() string  { return UnknownEventHint(e.Error()) }

// UnknownEvent returns an error for the first event in u that the schema neither has nor reserves, or nil.
func (r *Release) UnknownEvent(u *Unread) error {
	for _, s := range u.Events {
		if r.reads(s) || r.Words.Reserves(s.Word) {
			continue
		}
		if change := r.Words.TypeChange(s.Word); change != "" {
			return unknownEventError{fmt.Errorf("%w: in record %d, %s", ErrUnknownEvent, s.Record, change)}
		}
		what := s.String()
		if r.HasSecrets {
			what = "an unknown part of " + string(s.Of)
		}
		return unknownEventError{fmt.Errorf("%w: record %d has %s", ErrUnknownEvent, s.Record, what)}
	}
	return nil
}
