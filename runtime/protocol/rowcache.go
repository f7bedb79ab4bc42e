package protocol

// MayCache reports whether a row that was read from a store may enter its cache. Commits are numbered from 1. done is how
// many had ended before the read began, and written is the last one that began to write the row's key, or 0.
//
// A commit sets written, removes the cached row, and only then writes. A read that overlaps it may have either value, and
// nothing would remove the old one again.
func MayCache(written, done uint64) bool { return written <= done }
