// Package bucket has what the released interface kv.Bucket can't gain. It tracks the risk of evictions, installs fences and sends
// writes under them, and gives the errors of writes their classes.
//
// Packages bulk and trim belong here too, but released methods return their types, which fixes their paths.
package bucket
