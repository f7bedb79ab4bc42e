package transport

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Options configure a Transport.
type Options struct {
	// Store holds the artifacts. To publish, get it from objects.ForPublishing. The caller closes
	// it.
	Store objects.Store
	// Prefix is the optional folder that contains Key.
	Prefix string
	// Key names the artifacts of all nodes that follow one bucket with one scope. Nodes with
	// different store kinds may share a key only if each accepts all those kinds.
	Key string
	// Progress, if not nil, is called for each chunk sent or received, on the transferring
	// goroutine.
	Progress func(Progress)
}

// Progress describes the state of one transfer.
type Progress struct {
	// Name is the artifact's name. Upload is false for a download.
	Name   string
	Upload bool
	// Done and Total count payload bytes. Done restarts when an upload is retried.
	Done, Total int64
}

// Validate returns an error if an option is missing or invalid.
func (o Options) Validate() error {
	if o.Store == nil {
		return errors.New("transport: no store")
	}
	if o.Key == "" || strings.Contains(o.Key, "/") {
		return fmt.Errorf("transport: key %q must be a name without slashes; Prefix is for the folder", o.Key)
	}
	t := Transport{base: base(o)}
	for _, key := range []string{t.payloadKey(nameOf(0, artifact.Hash{})), t.pointerKey()} {
		if err := objects.CheckKey(key); err != nil {
			return fmt.Errorf("transport: %w", err)
		}
	}
	return nil
}

// Live reads the log's state from its leader, like kv.Watcher's Info method.
type Live func(ctx context.Context) (kv.LogInfo, error)

// Transport publishes and fetches the artifacts under one key. It is safe for concurrent use, by any number of processes.
type Transport struct {
	store    objects.Store
	base     string
	progress func(Progress)
}

// New returns a Transport. It does not access the store.
func New(o Options) (*Transport, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	return &Transport{store: o.Store, base: base(o), progress: o.Progress}, nil
}

func base(o Options) string {
	if folder := strings.Trim(o.Prefix, "/"); folder != "" {
		return folder + "/" + o.Key
	}
	return o.Key
}

const (
	payloadSuffix  = ".tar"
	manifestSuffix = ".json"
	rankDigits     = 16
	hashDigits     = 16
)

func (t *Transport) pointerKey() string     { return t.base + ".manifest.json" }
func (t *Transport) payloadFolder() string  { return t.base + ".payloads/" }
func (t *Transport) manifestFolder() string { return t.base + ".manifests/" }

func (t *Transport) payloadKey(name string) string { return t.payloadFolder() + name + payloadSuffix }
func (t *Transport) manifestKey(name string) string {
	return t.manifestFolder() + name + manifestSuffix
}

// Name returns the base name of an artifact's objects: its revision and a prefix of its hash.
func Name(m artifact.Manifest) string { return nameOf(m.Rank(), m.Hash()) }

func nameOf(rank uint64, h artifact.Hash) string {
	return fmt.Sprintf("%0*x-%s", rankDigits, rank, h.String()[:hashDigits])
}

// rankOf returns the revision in an artifact's name, or false if the name is malformed.
func rankOf(name string) (rank uint64, ok bool) {
	digits, hash, ok := strings.Cut(name, "-")
	if !ok || len(digits) != rankDigits || len(hash) != hashDigits {
		return 0, false
	}
	_, err := strconv.ParseUint(hash, 16, 64)
	if err != nil {
		return 0, false
	}
	rank, err = strconv.ParseUint(digits, 16, 64)
	return rank, err == nil && digits+"-"+hash == strings.ToLower(name)
}

// positionOf returns the log and revision of an artifact's cursor.
func positionOf(m *artifact.Manifest) protocol.Position {
	return protocol.Position{Log: m.Log.CreatedUnixNano, Revision: m.Rank()}
}

// End returns the log's identity and last revision, or zero if its creation time is unknown.
func End(i kv.LogInfo) protocol.Position {
	if i.Created.IsZero() {
		return protocol.Position{}
	}
	return protocol.Position{Log: i.Created.UnixNano(), Revision: i.Last}
}

// end returns the log's End. If the read fails, it returns a zero Position, with which callers may
// proceed, and err. It sets fatal if ctx is done.
func (live Live) end(ctx context.Context) (p protocol.Position, err, fatal error) {
	info, err := live(ctx)
	if ctx.Err() != nil {
		return p, nil, context.Cause(ctx)
	}
	if err != nil {
		return p, err, nil
	}
	return End(info), nil, nil
}

// pointerState parses a pointer for package protocol.
func pointerState(raw []byte) protocol.PointerState {
	m, err := artifact.Parse(raw)
	if err != nil {
		return protocol.PointerState{Present: true}
	}
	return protocol.PointerState{Present: true, Readable: true, At: positionOf(&m)}
}

// peekPointer returns the schema and position of a pointer that artifact.Parse refuses, as far as it states them. Another
// program or a later build may have written it, and an older artifact must not replace it.
func peekPointer(raw []byte) (schema int, state protocol.PointerState) {
	var head struct {
		Schema int    `json:"schema_version"`
		Cursor string `json:"cursor_hex"`
		Log    struct {
			Created int64 `json:"created_unix_nano,string"`
		} `json:"log"`
	}
	_ = json.Unmarshal(raw, &head) // skips members of other types, and sets nothing if raw is not JSON
	state.Present = true
	if b, err := hex.DecodeString(head.Cursor); err == nil {
		if c, err := kv.ParseCursor(b); err == nil && c.Revision() > 0 {
			state.Readable, state.At = true, protocol.Position{Log: head.Log.Created, Revision: c.Revision()}
		}
	}
	return head.Schema, state
}

// readPointer reads the pointer. It returns zero values if there is none.
func (t *Transport) readPointer(ctx context.Context) (raw []byte, token objects.Token, state protocol.PointerState, err error) {
	raw, token, err = t.store.ReadPointer(ctx, t.pointerKey())
	switch {
	case errors.Is(err, objects.ErrNotFound):
		return nil, "", protocol.PointerState{}, nil
	case err != nil:
		return nil, "", protocol.PointerState{}, err
	}
	return raw, token, pointerState(raw), nil
}
