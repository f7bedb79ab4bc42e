package bucket

import "sync/atomic"

// SeenTTL records that somebody writes to a bucket with TTLs. Many clients allow them in each bucket that they create,
// and never use one. It is safe for concurrent use. A nil SeenTTL records nothing.
type SeenTTL struct{ seen atomic.Bool }

// Note records a TTL.
func (s *SeenTTL) Note() {
	if s != nil {
		s.seen.Store(true)
	}
}

// IsSeen reports whether Note was called.
func (s *SeenTTL) IsSeen() bool { return s != nil && s.seen.Load() }

// SeenTTLOwner holds a bucket's SeenTTL. A bucket embeds it, as it does a [LargeKeysOwner].
type SeenTTLOwner struct{ seen SeenTTL }

func (o *SeenTTLOwner) seenTTL() *SeenTTL { return &o.seen }

// SeenTTLOf returns the record of a bucket. It is nil for a bucket that counts TTLs as used wherever they are allowed.
func SeenTTLOf(bucket any) *SeenTTL {
	if owner, ok := bucket.(interface{ seenTTL() *SeenTTL }); ok {
		return owner.seenTTL()
	}
	return nil
}
