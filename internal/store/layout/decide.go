package layout

import "strconv"

// These pure functions decide which stored data a node may give up without an operator.

// Row describes a stored row.
type Row struct {
	// Owned is true if it names a session as its owner.
	Owned bool
	// Drops is true if its table removes the rows that age out.
	Drops bool
	// TTL is its own time to live: 0 for none, and negative if it never expires.
	TTL int64
	// LogAges is true if the log that it came from has a maximum age.
	LogAges bool
}

// Transient reports whether a row lasts only while its writer keeps it alive. A fold whose rows are all transient may follow
// a new log.
func Transient(r Row) bool {
	return r.Owned || r.Drops && (r.TTL > 0 || r.TTL == 0 && r.LogAges)
}

// MetaTransient is the meta record which says that all of a store's rows are transient. A damaged store can't be scanned for that.
const MetaTransient = "transient"

// TransientAt returns the value of MetaTransient at a cursor's revision. So a commit by a release that lacks the record voids it.
func TransientAt(revision uint64) string { return strconv.FormatUint(revision, 10) }

// Copy describes one of the stores that overlapping processes have in a directory.
type Copy struct {
	// Log is the creation time of its log, or 0 if it has none yet.
	Log      int64
	Revision uint64
	// Written is the server time of its last message, or 0 if that is unknown.
	Written int64
	// Damaged is true if a process has found damage in it.
	Damaged bool
	// Loaded is true once its first load has ended.
	Loaded bool
	// Lacks is true if it may lack rows that the log has evicted.
	Lacks bool
}

// Newer reports whether a process should start from a rather than b.
func Newer(a, b Copy) bool {
	switch {
	case a.Loaded != b.Loaded:
		return a.Loaded
	case a.Log != b.Log:
		return a.Log > b.Log
	case a.Written != b.Written && a.Written != 0 && b.Written != 0: // revisions go back when a store adopts a rewound log
		return a.Written > b.Written
	case a.Revision != b.Revision:
		return a.Revision > b.Revision
	}
	return b.Damaged && !a.Damaged
}

// Replaces reports whether b may be removed while a exists. Otherwise b is newer, or may be the only copy of some rows.
func Replaces(a, b Copy) bool {
	if b.Loaded && (a.Damaged || a.Revision < b.Revision) {
		return false
	}
	return (a.Log == b.Log || b.Log == 0) && (b.Lacks || !a.Lacks || !b.Loaded) && !Newer(b, a)
}
