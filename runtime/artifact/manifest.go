package artifact

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/zeebo/blake3"

	"github.com/typedfold/fold/runtime/kv"
)

// Names in an artifact's folder.
const (
	ManifestName = "MANIFEST.json"
	DataName     = "data"
)

// Schema is the manifest version that this build writes. It reads versions 1 to Schema.
const Schema = 3

// Limits of a manifest. A 100 GiB fold has a few thousand files.
const (
	MaxManifest = 64 << 20
	maxFiles    = 150_000
	// maxPath is the longest file path in bytes, which is the limit of a plain tar header.
	maxPath = 100
)

// Hash is a BLAKE3 hash of 32 bytes.
type Hash [32]byte

func (h Hash) String() string { return hex.EncodeToString(h[:]) }

// File is one file of an artifact.
type File struct {
	// Path is slash-separated and begins with DataName.
	Path string
	Size int64
	Hash Hash
}

// Manifest describes an artifact. It comes from Parse, Export or Import and must not be modified.
type Manifest struct {
	Schema int
	// Backend and Format are copied from store.Info.
	Backend string
	Format  string
	// Cursor is the store's cursor at the export. An empty fold has none.
	Cursor kv.Cursor
	// Created is the time of the export, in whole seconds.
	Created time.Time
	// Files lists the store's files, sorted by path.
	Files []File
	// Scope is the fold's key scope. HasScope is false if it is not recorded.
	Scope    kv.Scope
	HasScope bool
	// Bucket is the bucket's name, or "" if not recorded, as before schema 3.
	Bucket string
	// Log is the source log's identity and Owed the pending audit. They are zero if not recorded,
	// as before schema 3.
	Log  kv.LogIdentity
	Owed kv.PendingAudit
	// Schemas are the schema records of the fold's tables, by the message's full name.
	Schemas map[string]string

	raw []byte
}

// Bytes returns the manifest as it was read or written. The caller must not modify the result.
func (m *Manifest) Bytes() []byte { return m.raw }

// Hash returns the hash of Bytes. It covers each file's hash, so it identifies the whole artifact.
func (m *Manifest) Hash() Hash { return blake3.Sum256(m.raw) }

// Rank returns the cursor's revision, or 0 if there is none. It orders the artifacts of one log.
func (m *Manifest) Rank() uint64 { return m.Cursor.Revision() }

// Size returns the total size of the files.
func (m *Manifest) Size() int64 {
	n := int64(0)
	for i := range m.Files {
		n += m.Files[i].Size
	}
	return n
}

// The JSON form. Nanosecond times are strings, since a reader might parse numbers as floats. A member is a pointer where Parse
// must distinguish a missing one from its zero value.
type (
	wireManifest struct {
		Schema  int               `json:"schema_version"`
		Backend string            `json:"backend"`
		Format  *string           `json:"backend_version"`
		Cursor  *string           `json:"cursor_hex"`
		Created *int64            `json:"created_at_unix"`
		Bucket  *string           `json:"bucket,omitempty"`
		Scope   any               `json:"scope,omitempty"`
		Log     *wireLog          `json:"log,omitempty"`
		Owed    *wireAudit        `json:"owed,omitempty"`
		Schemas map[string]string `json:"schemas,omitempty"`
		Files   []wireFile        `json:"files"`
	}
	wireFile struct {
		Path string `json:"path"`
		Size *int64 `json:"size"`
		Hash string `json:"blake3"`
	}
	wireLog struct {
		Created *int64       `json:"created_unix_nano,string"`
		Age     *int64       `json:"age_limit_nano,string,omitempty"`
		Samples []wireSample `json:"samples"`
	}
	wireSample struct {
		Revision *uint64 `json:"revision"`
		UnixNano *int64  `json:"unix_nano,string"`
	}
	wireAudit struct {
		Why []string `json:"why"`
		At  *uint64  `json:"at"`
	}
)

// scopeAll is the whole bucket in JSON; prefixes are {"Prefixes": [...]}.
const (
	scopeAll      = "All"
	scopePrefix   = "Prefix"
	scopePrefixes = "Prefixes"
)

func (m *Manifest) wire() *wireManifest {
	w := &wireManifest{
		Schema: Schema, Backend: m.Backend, Format: &m.Format, Cursor: new(hex.EncodeToString(m.Cursor.AppendBytes(nil))),
		Created: new(m.Created.Unix()), Bucket: unlessZero(m.Bucket), Schemas: m.Schemas, Files: make([]wireFile, len(m.Files)),
	}
	switch {
	case m.HasScope && m.Scope.IsAll():
		w.Scope = scopeAll
	case m.HasScope:
		w.Scope = map[string][]string{scopePrefixes: m.Scope.List()}
	}
	if m.Log.CreatedUnixNano != 0 || m.Log.AgeLimit != 0 || len(m.Log.Samples) > 0 {
		w.Log = &wireLog{Created: &m.Log.CreatedUnixNano, Age: unlessZero(m.Log.AgeLimit), Samples: []wireSample{}}
		for _, s := range m.Log.Samples {
			w.Log.Samples = append(w.Log.Samples, wireSample{&s.Revision, &s.UnixNano})
		}
	}
	if m.Owed.Why != 0 {
		w.Owed = &wireAudit{Why: strings.Split(m.Owed.Why.String(), "+"), At: &m.Owed.At}
	}
	for i, f := range m.Files {
		w.Files[i] = wireFile{f.Path, &f.Size, f.Hash.String()}
	}
	return w
}

func unlessZero[T comparable](v T) *T {
	if v == *new(T) {
		return nil
	}
	return &v
}

// sealed encodes m and parses the result, which sets Bytes.
func (m *Manifest) sealed() (Manifest, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	if err := e.Encode(m.wire()); err != nil {
		return Manifest{}, fmt.Errorf("write the manifest: %w", err)
	}
	s, err := Parse(b.Bytes())
	if err != nil {
		return Manifest{}, fmt.Errorf("write the manifest: %w", err)
	}
	return s, nil
}
