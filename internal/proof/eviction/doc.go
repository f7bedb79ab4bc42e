// Package eviction tests nodes that keep the rows which their bucket has evicted.
//
// TestEvictionIsInvisible plays a seeded sequence of reads, writes, batches, plans and restarts on two nodes. It does
// so on a bucket that keeps everything and on one that evicts, and compares every result. The servers are real, and run
// on virtual time, so a seed repeats its results.
//
// TestDoubtsMatchLosses compares three nodes with the record of all writes, so it knows what each has really lost. Its
// seeded histories have quiet spells, hot keys, absences, new nodes and conditional writes. They run on virtual time,
// with a max age, markers, a size limit, both limits, or a mirror. Only the rough ones have long absences. It checks:
//
//   - A node with a wrong row reports a doubt, and no conditional write that is stored rests on such a row. But a node
//     that reports a doubt may take an evicted row that it lacks for absent.
//   - A node without a long absence has no doubt, and none of its writes is refused.
//   - If one running node has every write and no doubt, the others at its site get well by themselves.
//
// Some histories have an operator, who purges a prefix, compacts, and raises or lowers each limit and the maximum value
// size, while nodes run, are away or are frozen. One of their nodes has a low payload limit. There a node with a wrong
// row may report only a pending audit, and refuse no write.
//
// A failure prints the history and a replay command. A seed repeats the steps, but not which overwritten values a watch
// skips. For a longer search, set FOLD_TEST_LONG=1 and pass -fold.seeds=100 -fold.episodes=10.
//
// The third test increments one row from two nodes, on three replicas, through evictions, cut links and elections.
package eviction
