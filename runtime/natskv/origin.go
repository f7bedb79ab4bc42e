package natskv

import "context"

// Origin returns the bucket that stores b's writes, for reads that a write depends on. It returns b itself unless b is a
// mirror whose origin can be read.
func (b *Bucket) Origin(ctx context.Context) (*Bucket, error) { return b.writeTarget(ctx) }
