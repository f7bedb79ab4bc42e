// Package eviction tests that a program can't tell whether the bucket has evicted the rows that its nodes keep.
//
// One test plays a seeded sequence of reads, writes, batches, plans and restarts on two nodes. It does so on a bucket
// that keeps everything and on one that evicts, and compares every result. The servers are real, and run on virtual
// time, so a seed repeats its results.
//
// The other test increments one row from two nodes, on three replicas, through evictions, cut links and elections.
package eviction
