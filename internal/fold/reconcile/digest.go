package reconcile

import "hash/maphash"

// Digest identifies the content of a row.
type Digest uint64

const (
	// Unknown differs from the digest of every row.
	Unknown Digest = iota
	// Gone is the digest of a key without a row.
	Gone
)

// DigestOf returns the digest of a row's canonical bytes.
func DigestOf(seed maphash.Seed, row []byte) Digest {
	return max(Digest(maphash.Bytes(seed, row)), Gone+1)
}

// AfterWrite returns which row needs no further call, after a call that has seen one row has written another at its own key.
// base is the row that the written one may have been computed from, or Unknown.
//
// If base is not the row that the call has seen, the write may carry another writer's change. A row that the call creates or
// deletes also gets a call of its own.
func AfterWrite(seen, base, written Digest) Digest {
	if written == seen || base == seen && seen > Gone && written > Gone {
		return written
	}
	return Unknown
}
