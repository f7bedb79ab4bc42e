package protocol

// MayCache reports whether a copy of a store's row may be read in its place. Commits are numbered from 1. done is how many the
// copy had before the read began. written is the last one that has begun to write the row's key when the read ends, or 0.
//
// A commit sets written and only then writes, so the row has not changed since commit done.
func MayCache(written, done uint64) bool { return written <= done }
