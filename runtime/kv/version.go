// Package kv defines the types and interfaces between a fold and its bucket: updates, versions, cursors, scopes and
// [Bucket]. The "log" of a bucket is the stream behind it, and a "revision" is a sequence in that stream.
//
// Package natskv implements Bucket on JetStream. Package kvtest has an in-memory implementation and a conformance
// suite.
package kv

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"strconv"
)

// MaxVersionLen is the maximum length of a version in bytes, enough for a versionstamp.
const MaxVersionLen = 10

// Version is the opaque version of a key or log position. In JetStream it is the 8-byte big-endian stream sequence;
// other logs may use up to 10 bytes. The zero value is "unknown" and never advances a cursor. Versions are comparable
// with ==.
type Version struct {
	head uint64 // the first 8 bytes, big-endian, left-aligned
	tail uint16 // bytes 9 and 10
	size uint8
}

// Revision returns the version of a JetStream stream sequence. Revision(0) is the unknown version.
func Revision(seq uint64) Version {
	if seq == 0 {
		return Version{}
	}
	return Version{head: seq, size: 8}
}

// NoMessage returns the expected version for a delete that must be stored only if its key has no message, as after an
// eviction. It is a revision that no log reaches, so a bucket that does not know it reports a conflict.
func NoMessage() Version { return Revision(math.MaxInt64) }

// ParseVersion decodes the output of [Version.AppendBytes]. An empty slice is the unknown version.
func ParseVersion(b []byte) (Version, error) {
	if len(b) > MaxVersionLen {
		return Version{}, fmt.Errorf("kv: version of %d bytes, at most %d", len(b), MaxVersionLen)
	}
	var buf [MaxVersionLen]byte
	copy(buf[:], b)
	return Version{
		head: binary.BigEndian.Uint64(buf[:8]),
		tail: binary.BigEndian.Uint16(buf[8:]),
		size: uint8(len(b)),
	}, nil
}

// IsUnknown reports whether v is the zero Version.
func (v Version) IsUnknown() bool { return v.size == 0 }

// Len returns the version's length in bytes.
func (v Version) Len() int { return int(v.size) }

// Uint64 returns v as a stream sequence. ok is false for any other kind of version.
func (v Version) Uint64() (seq uint64, ok bool) { return v.head, v.size == 8 }

// Seq returns v as a stream sequence, or 0 for any other kind of version.
func (v Version) Seq() uint64 {
	if v.size != 8 {
		return 0
	}
	return v.head
}

// AppendBytes appends the version's bytes, without a length prefix.
func (v Version) AppendBytes(dst []byte) []byte {
	var buf [MaxVersionLen]byte
	binary.BigEndian.PutUint64(buf[:8], v.head)
	binary.BigEndian.PutUint16(buf[8:], v.tail)
	return append(dst, buf[:v.size]...)
}

func (v Version) String() string {
	switch v.size {
	case 0:
		return "unknown"
	case 8:
		return strconv.FormatUint(v.head, 10)
	}
	return "0x" + hex.EncodeToString(v.AppendBytes(nil))
}
