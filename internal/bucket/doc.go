// Package bucket extends kv.Bucket with the risk of evictions and the wait for a first fence.
// Users implement kv.Bucket, so that interface can't gain methods.
package bucket
