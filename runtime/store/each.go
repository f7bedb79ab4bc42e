package store

import (
	"cmp"
	"context"
)

// WithPrefix returns the options that iterate over the keys that begin with prefix.
func WithPrefix(prefix []byte) IterOptions {
	return IterOptions{Lower: prefix, Upper: PrefixEnd(prefix)}
}

// Each opens an iterator and calls f at each key, until f returns false or an error, or ctx is done. It closes the
// iterator, even if f panics, and returns the first error of f, ctx or the iterator.
func Each(ctx context.Context, g Getter, o IterOptions, f func(Iterator) (more bool, err error)) (err error) {
	it, err := g.Iter(o)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, it.Err(), it.Close()) }()
	for {
		if err := ctx.Err(); err != nil || !it.Next() {
			return err
		}
		if more, err := f(it); err != nil || !more {
			return err
		}
	}
}

// EachValue calls f with each key that begins with prefix and its value. Both are valid until f returns.
func EachValue(ctx context.Context, g Getter, prefix []byte, f func(key, value []byte) error) error {
	return Each(ctx, g, WithPrefix(prefix), func(it Iterator) (bool, error) {
		value, err := it.Value()
		if err != nil {
			return false, err
		}
		return true, f(it.Key(), value)
	})
}
