package census

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

const (
	// maxMarkers is the number of markers whose keys a baseline remembers.
	maxMarkers = 1 << 15
	// listEvery is how long counts can stand in for a listing, which also finds the faults that cancel out in a count.
	listEvery = 24 * time.Hour

	formatVersion = 1
	// markerBytes is the size of a stored Marker.
	markerBytes = 24
)

// Baseline describes the log at a revision up to which the fold's rows were found to agree with it.
type Baseline struct {
	// Log is the log's creation time, and Listed the time of its last full listing, in Unix nanoseconds.
	Log, Listed int64
	// Scope is the fold's scope, as text.
	Scope string
	// At is that revision.
	At uint64
	// Markers has the newest of the markers up to At that were the last messages of their keys.
	Markers []Marker
	// Forgotten counts the other ones. None of them is after the revision ForgottenUpTo.
	Forgotten, ForgottenUpTo uint64
}

// Marker is a delete, purge or age-out marker.
type Marker struct {
	// Key is the result of Hash. The key itself may have been erased from the store.
	Key      uint64
	Revision uint64
	UnixNano int64
}

func appendMarkers(b []byte, markers []Marker) []byte {
	b = slices.Grow(b, len(markers)*markerBytes)
	for _, m := range markers {
		b = binary.BigEndian.AppendUint64(b, m.Key)
		b = binary.BigEndian.AppendUint64(b, m.Revision)
		b = binary.BigEndian.AppendUint64(b, uint64(m.UnixNano))
	}
	return b
}

// parseMarkers appends the markers in b, whose length must be a multiple of markerBytes.
func parseMarkers(markers []Marker, b []byte) []Marker {
	number := binary.BigEndian.Uint64
	for m := range slices.Chunk(b, markerBytes) {
		markers = append(markers, Marker{number(m), number(m[8:]), int64(number(m[16:]))})
	}
	return markers
}

// Hash returns the form in which a baseline remembers a key.
func Hash(key string) uint64 {
	sum := sha256.Sum256([]byte(key))
	return binary.BigEndian.Uint64(sum[:])
}

// Serves reports whether b can spare a fold with a scope the listing of a log, at a time.
func (b *Baseline) Serves(log kv.LogInfo, scope kv.Scope, now time.Time) bool {
	age := now.Sub(time.Unix(0, b.Listed))
	// If a key's last message is removed and an earlier one takes its place, the count stays the same.
	valuesMayReturn := log.Retention.History && log.Markers.Delete
	isSameLog := b.Log == log.Created.UnixNano() && b.Scope == scope.String()
	return isSameLog && age >= 0 && age < listEvery && !valuesMayReturn
}

// Add takes the last message of a key from a full listing that began at revision At.
func (b *Baseline) Add(k kv.KeyVersion) {
	if k.Op != kv.OpPut && !kv.Reserved(k.Key) {
		b.addMarker(Marker{Hash(k.Key), k.Version.Seq(), k.UnixNano}, k.TTL > 0)
	}
}

// addMarker ends the baseline before a marker that expires. Each check then lists that marker until it has gone, so no
// clock decides whether it counts.
func (b *Baseline) addMarker(m Marker, expires bool) {
	switch {
	case m.Revision > b.At:
	case expires || m.Revision == 0:
		b.At = max(m.Revision, 1) - 1
	default:
		b.Markers = append(b.Markers, m)
		if len(b.Markers) >= 2*maxMarkers {
			b.keepNewest(maxMarkers)
		}
	}
}

// keepNewest sorts the markers up to At by revision, and forgets all but n of them.
func (b *Baseline) keepNewest(n int) {
	b.Markers = slices.DeleteFunc(b.Markers, func(m Marker) bool { return m.Revision > b.At })
	slices.SortFunc(b.Markers, func(x, y Marker) int { return cmp.Compare(x.Revision, y.Revision) })
	if excess := len(b.Markers) - n; excess > 0 {
		b.Forgotten += uint64(excess)
		b.ForgottenUpTo = max(b.ForgottenUpTo, b.Markers[excess-1].Revision)
		b.Markers = slices.Delete(b.Markers, 0, excess)
	}
}

// header is the start of a record. The scope and the markers follow. All numbers are big-endian.
type header struct {
	Version                      uint8
	Log, Listed                  int64
	At, Forgotten, ForgottenUpTo uint64
	ScopeBytes, Markers          uint32
}

// Record returns the bytes to store. It may forget markers.
func (b *Baseline) Record() []byte {
	b.keepNewest(maxMarkers)
	h := header{
		Version: formatVersion, Log: b.Log, Listed: b.Listed, At: b.At, Forgotten: b.Forgotten,
		ForgottenUpTo: b.ForgottenUpTo, ScopeBytes: uint32(len(b.Scope)), Markers: uint32(len(b.Markers)),
	}
	record, _ := binary.Append(nil, binary.BigEndian, h) // it can't fail on a type of fixed size
	return appendMarkers(append(record, b.Scope...), b.Markers)
}

// Parse reads a record. It returns false for an empty or damaged one, or one of another version.
func Parse(record []byte) (b Baseline, ok bool) {
	var h header
	n, err := binary.Decode(record, binary.BigEndian, &h)
	if err != nil || h.Version != formatVersion {
		return Baseline{}, false
	}
	rest := record[n:]
	if uint64(len(rest)) != uint64(h.ScopeBytes)+uint64(h.Markers)*markerBytes {
		return Baseline{}, false
	}

	return Baseline{
		Log: h.Log, Listed: h.Listed, Scope: string(rest[:h.ScopeBytes]), At: h.At,
		Markers: parseMarkers(nil, rest[h.ScopeBytes:]), Forgotten: h.Forgotten, ForgottenUpTo: h.ForgottenUpTo,
	}, true
}
