package bucket

import (
	"context"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
)

// largeBytes is the size of the bitmap of [LargeKeys].
const largeBytes = 1024

// LargeKeys remembers which keys have had a value that is too large for an ordinary read over a leaf node's link. It is
// a Bloom filter with one hash, so it is bounded and reveals no key. A false positive only makes a read slower.
//
// The zero value is empty, and it is safe for concurrent use.
type LargeKeys struct{ bitmap atomic.Pointer[string] }

// LargeKeysOwner holds a bucket's set of large keys. A bucket embeds it, so that [LargeKeysOf] can find the set without
// an exported method.
type LargeKeysOwner struct{ keys LargeKeys }

func (o *LargeKeysOwner) largeKeys() *LargeKeys { return &o.keys }

// LargeKeysOf returns the set of a bucket, or a new one if it has none.
func LargeKeysOf(bucket any) *LargeKeys {
	if owner, ok := bucket.(interface{ largeKeys() *LargeKeys }); ok {
		return owner.largeKeys()
	}
	return new(LargeKeys)
}

func bitOf(key string) (index uint64, mask byte) {
	h := xxhash.Sum64String(key)
	return h / 8 % largeBytes, 1 << (h % 8)
}

// Add adds a key.
func (l *LargeKeys) Add(key string) {
	bitmap := make([]byte, largeBytes)
	index, mask := bitOf(key)
	bitmap[index] = mask
	l.Merge(string(bitmap))
}

// MayHave reports whether the key may be in the set. The empty key stands for any.
func (l *LargeKeys) MayHave(key string) bool {
	bitmap := l.Record()
	index, mask := bitOf(key)
	return bitmap != "" && (key == "" || bitmap[index]&mask != 0)
}

// Record returns the set in its stored form, which is "" if it is empty.
func (l *LargeKeys) Record() string {
	if bitmap := l.bitmap.Load(); bitmap != nil {
		return *bitmap
	}
	return ""
}

// Merge adds the keys of a [LargeKeys.Record]. It ignores any other text.
func (l *LargeKeys) Merge(record string) {
	for len(record) == largeBytes {
		old, union := l.bitmap.Load(), []byte(record)
		for i := 0; old != nil && i < largeBytes; i++ {
			union[i] |= (*old)[i]
		}
		if l.bitmap.CompareAndSwap(old, new(string(union))) {
			return
		}
	}
}

type shortLivedKey struct{}

// ShortLived returns the context of a process that ends too soon to learn which keys are large, such as a command. Its
// reads over a leaf node's link ask for the size first.
func ShortLived(ctx context.Context) context.Context {
	return context.WithValue(ctx, shortLivedKey{}, true)
}

// IsShortLived reports whether ctx derives from [ShortLived].
func IsShortLived(ctx context.Context) bool { return ctx.Value(shortLivedKey{}) != nil }
