package artifact

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Parse parses and validates a manifest of schema 1 to 3, and retains b. It rejects unknown or
// duplicate members, wrong types, and null, except that a null scope means none. The error is an
// *InvalidError, which matches store.ErrFormat if the schema is too new.
func Parse(b []byte) (Manifest, error) {
	if len(b) > MaxManifest {
		return Manifest{}, invalidFor(ErrTooLarge, ManifestName, "%d bytes, the limit is %d", len(b), MaxManifest)
	}
	if !utf8.Valid(b) {
		return Manifest{}, invalid(ManifestName, "invalid UTF-8")
	}
	if err := checkSchema(b); err != nil {
		return Manifest{}, err
	}
	m := Manifest{raw: b}
	if err := m.decode(); err != nil {
		return Manifest{}, invalidFor(err, ManifestName, "cannot be parsed")
	}
	if err := m.validate(); err != nil {
		return Manifest{}, err
	}
	return m, nil
}

// checkSchema reads the schema version first, since the rest may be in an unknown schema. It also
// checks that b is a single JSON value.
func checkSchema(b []byte) error {
	var head struct {
		Schema int `json:"schema_version"`
	}
	if err := json.Unmarshal(b, &head); err != nil {
		return invalidFor(err, ManifestName, "cannot be parsed")
	}
	if head.Schema > Schema {
		return invalidFor(store.ErrFormat, ManifestName, "schema %d, this build reads 1 to %d", head.Schema, Schema)
	}
	return nil
}

const (
	// maxUnix is the year 9999's end.
	maxUnix = 253402300799
	// maxSamples is far more than a fold records.
	maxSamples = 64
	// maxTokens bounds the memory of decoding. A file takes eight.
	maxTokens = 10 * maxFiles
)

// loneSurrogates accepts escapes such as \ud800. Parse has checked the bytes themselves.
var loneSurrogates = jsontext.AllowInvalidUTF8(true)

// checkTokens rejects what decoding would turn into a zero value: null and -0.
func checkTokens(b []byte) error {
	dec := jsontext.NewDecoder(bytes.NewBuffer(b), loneSurrogates)
	for range maxTokens {
		tok, err := dec.ReadToken()
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case tok.Kind() == 'n' && dec.StackPointer() != "/scope":
			return fmt.Errorf("%q is null", dec.StackPointer())
		case tok.String() == "-0" && (tok.Kind() == '0' || jsontext.Pointer("/log").Contains(dec.StackPointer())):
			return fmt.Errorf("%q is not a canonical integer", dec.StackPointer())
		}
	}
	return fmt.Errorf("%w: more than %d JSON tokens", ErrTooLarge, maxTokens)
}

// decode sets m from m.raw. validate finds the missing members that are no pointers in wireManifest.
func (m *Manifest) decode() (err error) {
	if err := checkTokens(m.raw); err != nil {
		return err
	}
	var w wireManifest
	switch err := jsonv2.Unmarshal(m.raw, &w, jsonv2.RejectUnknownMembers(true), loneSurrogates); {
	case err != nil:
		return err
	case w.Format == nil || w.Cursor == nil || w.Created == nil:
		return errors.New("backend_version, cursor_hex or created_at_unix is missing")
	case *w.Created < 0 || *w.Created > maxUnix:
		return fmt.Errorf("time %d is out of range", *w.Created)
	case w.Schema < 3 && (w.Bucket != nil || w.Log != nil || w.Owed != nil || w.Schemas != nil):
		return fmt.Errorf("schema %d has no bucket, log, owed or schemas", w.Schema)
	case w.Schema == 1 && w.Scope != nil:
		return errors.New("schema 1 has no scope")
	case w.Schema == 2 && w.Scope == nil:
		return errors.New("schema 2 must have a scope")
	}
	m.Schema, m.Backend, m.Format, m.Created, m.Schemas = w.Schema, w.Backend, *w.Format, time.Unix(*w.Created, 0).UTC(), w.Schemas
	if w.Bucket != nil {
		m.Bucket = *w.Bucket
	}
	cursor, err := lowerHex(*w.Cursor)
	if err == nil {
		m.Cursor, err = kv.ParseCursor(cursor)
	}
	if err != nil {
		return fmt.Errorf("cursor_hex: %w", err)
	}
	return cmp.Or(m.setFiles(w.Files), m.setScope(w.Scope), m.setLog(w.Log), m.setPendingAudit(w.Owed))
}

func lowerHex(s string) ([]byte, error) {
	b, err := hex.DecodeString(s)
	if err == nil && hex.EncodeToString(b) != s {
		err = errors.New("hexadecimal digits must be in lower case")
	}
	return b, err
}

func (m *Manifest) setFiles(files []wireFile) error {
	if len(files) > maxFiles {
		return fmt.Errorf("%w: more than %d files", ErrTooLarge, maxFiles)
	}
	for i, f := range files {
		hash, err := lowerHex(f.Hash)
		if err != nil || len(hash) != len(Hash{}) || f.Size == nil {
			return fmt.Errorf("file %d needs a size, and a blake3 of 64 lower-case hexadecimal digits", i)
		}
		m.Files = append(m.Files, File{Path: f.Path, Size: *f.Size, Hash: Hash(hash)})
	}
	return nil
}

// setScope reads "All", {"Prefix": "a."} and {"Prefixes": ["a.", "b."]}, and in schema 2 slipstream's list of prefixes, in
// which "" is the whole bucket. Null is none.
func (m *Manifest) setScope(scope any) (err error) {
	m.HasScope = scope != nil
	if scope == nil || scope == scopeAll {
		return nil
	}
	list, ok := scope.([]any)
	ok = ok && m.Schema == 2
	if form, _ := scope.(map[string]any); len(form) == 1 && form[scopePrefix] != nil {
		list, ok = []any{form[scopePrefix]}, true
	} else if len(form) == 1 {
		list, ok = form[scopePrefixes].([]any)
	}
	prefixes := make([]string, len(list))
	for i := 0; ok && i < len(list); i++ {
		prefixes[i], ok = list[i].(string)
	}
	if !ok {
		return fmt.Errorf("invalid scope %.200q", fmt.Sprint(scope))
	}
	m.Scope, err = kv.Prefixes(prefixes...)
	return err
}

func (m *Manifest) setLog(l *wireLog) error {
	switch {
	case l == nil:
		return nil
	case l.Created == nil || l.Samples == nil:
		return errors.New("log: created_unix_nano or samples is missing")
	case len(l.Samples) > maxSamples:
		return fmt.Errorf("log: more than %d samples", maxSamples)
	case l.Age != nil && *l.Age <= 0:
		return fmt.Errorf("log: age limit %d is not positive", *l.Age)
	case l.Age != nil:
		m.Log.AgeLimit = *l.Age
	}
	m.Log.CreatedUnixNano = *l.Created
	for i, s := range l.Samples {
		if s.Revision == nil || s.UnixNano == nil {
			return fmt.Errorf("log: sample %d needs a revision and a unix_nano", i)
		}
		m.Log.Samples = append(m.Log.Samples, kv.Sample{Revision: *s.Revision, UnixNano: *s.UnixNano})
	}
	return nil
}

func (m *Manifest) setPendingAudit(a *wireAudit) error {
	if a == nil {
		return nil
	}
	if a.Why == nil || a.At == nil {
		return errors.New("owed: why or at is missing")
	}
	m.Owed.At = *a.At
	known := []kv.AuditReason{kv.AuditIdentity, kv.AuditMarkers, kv.AuditListing}
	for _, name := range a.Why {
		i := slices.IndexFunc(known, func(r kv.AuditReason) bool { return r.String() == name })
		if i < 0 || m.Owed.Why&known[i] != 0 {
			return fmt.Errorf("unknown or duplicate audit reason %q", name)
		}
		m.Owed.Why |= known[i]
	}
	return nil
}
