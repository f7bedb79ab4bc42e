package kv

import (
	"encoding/binary"
	"fmt"
	"time"
)

// Cursor is a resume position: every update at or below Version has been applied. The zero value means no cursor.
// Cursors are comparable with ==.
type Cursor struct {
	Version Version
	// SeenEvicting is the eviction flag. It is set once the fold has seen retention remove messages from a log that can
	// evict current values, and is never cleared: from then on, a key missing from a listing may have aged out.
	SeenEvicting bool
	// WrittenAt is the server time of the cursor's message in Unix milliseconds, or 0 if unknown. For a cursor that has
	// moved past other scopes' messages, it is a time before which no later one was written. It is stored only with
	// SeenEvicting.
	WrittenAt uint64
}

// CursorAt returns the cursor at a JetStream stream sequence. CursorAt(0) is the zero Cursor.
func CursorAt(seq uint64) Cursor { return Cursor{Version: Revision(seq)} }

// IsNone reports whether c has no position. SeenEvicting may still be set.
func (c Cursor) IsNone() bool { return c.Version.IsUnknown() }

// Revision returns the cursor's stream sequence, or 0 if it has none.
func (c Cursor) Revision() uint64 { return c.Version.Seq() }

// Written returns WrittenAt as a time, or the zero time if it is unknown.
func (c Cursor) Written() time.Time {
	if c.WrittenAt == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(c.WrittenAt))
}

func (c Cursor) String() string {
	s := c.Version.String()
	if c.IsNone() {
		s = "none"
	}
	if c.SeenEvicting {
		s += "+evicting"
	}
	return s
}

const (
	cursorFlaggedLen = 12
	cursorTimedLen   = 20

	cursorFlagEvicting = 1 << 0
	cursorFlagWritten  = 1 << 1
)

// AppendBytes appends the cursor's encoding, which is identical to that of the Rust library slipstream. Without
// SeenEvicting it is the bare version. Otherwise it is 12 bytes (the version zero-padded to 10, its length, flags),
// followed by WrittenAt in 8 little-endian bytes if that is known.
func (c Cursor) AppendBytes(dst []byte) []byte {
	if !c.SeenEvicting {
		return c.Version.AppendBytes(dst)
	}
	var padded [MaxVersionLen]byte
	c.Version.AppendBytes(padded[:0])
	dst = append(dst, padded[:]...)
	flags := byte(cursorFlagEvicting)
	if c.WrittenAt != 0 {
		flags |= cursorFlagWritten
	}
	dst = append(dst, c.Version.size, flags)
	if c.WrittenAt != 0 {
		dst = binary.LittleEndian.AppendUint64(dst, c.WrittenAt)
	}
	return dst
}

// ParseCursor decodes the output of [Cursor.AppendBytes]. Any other input is an error.
func ParseCursor(b []byte) (Cursor, error) {
	if len(b) <= MaxVersionLen {
		v, err := ParseVersion(b)
		return Cursor{Version: v}, err
	}
	if len(b) != cursorFlaggedLen && len(b) != cursorTimedLen {
		return Cursor{}, fmt.Errorf("kv: cursor of %d bytes; want at most %d, or exactly %d or %d", len(b), MaxVersionLen, cursorFlaggedLen, cursorTimedLen)
	}
	size, flags := b[10], b[11]
	if size > MaxVersionLen {
		return Cursor{}, fmt.Errorf("kv: cursor version length %d, at most %d", size, MaxVersionLen)
	}
	if flags&^(cursorFlagEvicting|cursorFlagWritten) != 0 || flags&cursorFlagEvicting == 0 {
		return Cursor{}, fmt.Errorf("kv: unknown cursor flags %#x", flags)
	}
	for _, p := range b[size:MaxVersionLen] {
		if p != 0 {
			return Cursor{}, fmt.Errorf("kv: cursor padding is not zero")
		}
	}
	v, err := ParseVersion(b[:size])
	if err != nil {
		return Cursor{}, err
	}
	c := Cursor{Version: v, SeenEvicting: true}
	timed := flags&cursorFlagWritten != 0
	if timed != (len(b) == cursorTimedLen) {
		return Cursor{}, fmt.Errorf("kv: cursor of %d bytes with flags %#x", len(b), flags)
	}
	if timed {
		if c.WrittenAt = binary.LittleEndian.Uint64(b[cursorFlaggedLen:]); c.WrittenAt == 0 {
			return Cursor{}, fmt.Errorf("kv: cursor has the time flag but a zero time")
		}
	}
	return c, nil
}
