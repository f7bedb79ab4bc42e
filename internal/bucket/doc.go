// Package bucket has what the released interface kv.Bucket can't gain: bulk writes, the removal of delete markers, the risk of
// evictions, and a first fence that holds against writers which have found none.
package bucket
