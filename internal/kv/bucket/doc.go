// Package bucket installs fences, sends writes under them and classifies their errors. These need more
// than the released interface kv.Bucket, which can't grow.
//
// Packages bulk and trim belong here too, but released methods return their types, which fixes their paths.
package bucket
