// Package bucket installs fences, sends writes under them, classifies their errors and tracks the risk of evictions. These need more
// than the released interface kv.Bucket, which can't grow.
//
// Packages bulk and trim belong here too, but released methods return their types, which fixes their paths.
package bucket
