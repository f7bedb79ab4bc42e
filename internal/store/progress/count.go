package progress

import (
	"context"

	"github.com/typedfold/fold/runtime/store"
)

// exactKeys is how many keys a Counter reads before it extrapolates.
const exactKeys = 1 << 18

// Usage returns about how much disk space the keys from lower up to upper take, or 0 if that is unknown.
type Usage func(lower, upper []byte) uint64

// Counter counts the keys in Bounds. For many keys the result is an estimate, unless Usage is nil.
type Counter struct {
	Usage  Usage
	Bounds store.IterOptions
	N      uint64

	seen int
}

// Add takes each key in order, until it returns false.
func (c *Counter) Add(key []byte, counts bool) (more bool) {
	if counts {
		c.N++
	}
	if c.seen++; c.seen%exactKeys != 0 || c.N == 0 {
		return true
	}
	return !c.Extrapolate(key)
}

// Extrapolate replaces N, the count of the keys up to key, with an estimate for all of Bounds. It returns false, and
// leaves N as it is, if the disk space of those keys is unknown.
func (c *Counter) Extrapolate(key []byte) bool {
	if c.Usage == nil {
		return false
	}

	part := c.Usage(c.Bounds.Lower, key)
	if part == 0 {
		return false
	}

	c.N = max(c.N, uint64(float64(c.N)*float64(c.Usage(c.Bounds.Lower, c.Bounds.Upper))/float64(part)))
	return true
}

// Count returns a Counter's result for the keys of g for which counts is true. A nil counts takes every key.
func Count(
	ctx context.Context, g store.Getter, usage Usage, bounds store.IterOptions, counts func(key []byte) bool,
) (uint64, error) {
	c := Counter{Usage: usage, Bounds: bounds}
	err := store.Each(ctx, g, bounds, func(it store.Iterator) (bool, error) {
		return c.Add(it.Key(), counts == nil || counts(it.Key())), nil
	})
	return c.N, err
}
