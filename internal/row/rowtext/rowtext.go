// Package rowtext reads and prints rows as YAML, JSON and JSON lines. It neither encodes nor validates them.
//
// A row is a message in protobuf's JSON form, with its key-only variables as further members. It names its table in the
// member $table, or is listed under the table's name. Everything that a Printer prints, a Reader reads.
package rowtext

import (
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/sys/spell"
)

// MaxFileBytes is the size of the largest input.
const MaxFileBytes = 256 << 20

const (
	maxDepth    = 100       // of mappings and lists
	maxValues   = 5_000_000 // in one document
	maxMistakes = 1000      // that are listed
	// Aliases may add aliasFactor times a file's size to it, and aliasBytes more.
	aliasFactor = 20
	aliasBytes  = 4 << 20
)

// The members of a row that are not fields.
const (
	memberTable       = "$table"
	memberDelete      = "$delete"
	memberKey         = "$key"
	memberRaw         = "$raw"
	memberContentType = "$content_type"
	memberError       = "$error"
	memberRevision    = "$revision"
	memberTTL         = "$ttl"
	memberExpires     = "$expires"
	memberApplied     = "$applied"
	memberUndo        = "$undo" // of a file, not of a row
)

// ttlNever is the $ttl of a value that the bucket's max age does not remove.
const ttlNever = "never"

// Row is a message, a delete, or a value as it is stored.
type Row struct {
	Table *schema.Table
	// Name is the table's name to print. The default is the message's short name.
	Name string
	// Vars holds key variables as text: the key-only ones, or all of them if there is neither Message nor Key.
	Vars map[string]string
	// Message is nil for a delete and for a stored value.
	Message proto.Message
	Delete  bool
	// Key is the NATS key. It replaces Vars in a row without Message.
	Key string
	// Raw and ContentType are the stored value.
	Raw         []byte
	ContentType string
	// TTL is the lifetime to write the row with, or 0. It is negative for "never".
	TTL time.Duration
	// Expires is when the stored value ends, or zero.
	Expires time.Time
	// NoTTL is true for a $ttl of 0, which removes the row's TTL.
	NoTTL bool
	// Error and Revision are printed if they are set. A Reader does not set Error.
	Error    string
	Revision uint64
	// HasError is true if the row was read with an $error.
	HasError bool
	// File and Line are where the row was read.
	File string
	Line int
	// InUndoFile is true if the row comes after its file's $undo.
	InUndoFile bool
	// Applied identifies the value that the apply has left, which a row of an undo file is to replace. It may be "".
	Applied string
	// Hide prints the placeholder in place of each secret, and of Raw.
	Hide bool
	// Keeps is true if the row was read with placeholders, and must not be written as it is. Message lacks those fields, which
	// Complete adds. Without a Message, the stored value is meant in place of Raw.
	Keeps bool
	kept  *kept
	// PlaceholderAsText is true if a field that is no secret was read with the placeholder as its value.
	PlaceholderAsText bool
	// Omitted has the key fields that the row was read without, apart from booleans. They have their zero values.
	Omitted []*schema.Var
}

// Table is a table with the type of its rows.
type Table struct {
	Schema *schema.Table
	Type   protoreflect.MessageType
	// HasSecrets is true if a row can hold a field with debug_redact.
	HasSecrets bool
	// LeftOut says why the schema lacks a message that a proto file declares, by the message's short name.
	LeftOut map[protoreflect.Name]error
}

// Resolver finds extensions, and the types inside Any. Nil means those that are linked.
type Resolver interface {
	protoregistry.MessageTypeResolver
	protoregistry.ExtensionTypeResolver
}

// FieldError is an error of one field of a row. Field is a dotted path.
type FieldError struct {
	Field string
	Err   error
}

func (e *FieldError) Error() string { return e.Field + ": " + e.Err.Error() }
func (e *FieldError) Unwrap() error { return e.Err }

// Mistake is one thing that is wrong with an input. Line is 0 if it is about the whole file.
type Mistake struct {
	File   string `json:"file"`
	Line   int    `json:"line,omitempty"`
	Field  string `json:"field,omitempty"`
	Reason string `json:"reason"`
}

func (m Mistake) String() string {
	place := m.File
	if m.Line > 0 {
		place += fmt.Sprint(":", m.Line)
	}
	if m.Field != "" {
		place += ": " + m.Field
	}
	return spell.Escape(place+": "+m.Reason, "")
}

// Mistakes is the error of a Reader. List holds the first 1,000 of Count.
type Mistakes struct {
	List  []Mistake
	Count int
}

func (e *Mistakes) Error() string {
	if e.Count == 1 {
		return e.List[0].String()
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%d mistakes:", e.Count)
	for _, m := range e.List {
		b.WriteString("\n" + m.String())
	}
	if more := e.Count - len(e.List); more > 0 {
		fmt.Fprintf(&b, "\nand %d more", more)
	}
	return b.String()
}
