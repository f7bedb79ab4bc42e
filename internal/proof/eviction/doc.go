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
// TestNoIncrementIsLostOrDoubled increments one row from two nodes, on three replicas, through evictions, cut links and
// elections.
//
// TestRollouts replaces a fleet's nodes beside writers, on virtual time. A seed draws a plot: the bucket's limit and
// its changes, each node's store, tables, scope and role, the order of each rollout, and a fault during it. Half of the
// seeds use artifacts, a third follow a mirror, and in a fifth the nodes are away in turn. The test compares every
// ready node with a ledger of all stored writes, every 3 s and whenever an Open returns. It checks:
//
//   - A node with a wrong row reports a doubt, and lists a stale row as unconfirmed soon after it has caught up. That
//     excuses only a write which the node missed during its own fault, which a peer or an exporter that may have filled
//     it had missed, or which it could not know of since no marker was due or its artifact is older.
//   - No store loses a row or goes back to an older value, whatever its doubt.
//   - A conditional write that is stored rests on the key's last value. Only a node that has missed a row, and that no
//     peer could tell of it, may take it for absent, or one that has yet to notice the bucket's first limit.
//   - A new store becomes ready beside peers that have its rows and may supply them, even if they all have a doubt.
//     Otherwise it may wait, and the error of its Open has a hint.
//   - A node that has served stays ready, and gets each write that a reachable peer has received. If each write has
//     reached one of them, all its rows are right and none is unconfirmed. On a mirror or with TTLs, a node counts as
//     having missed all writes of its absence, even those that the bucket still had at its return.
//
// A failure prints the plot, the history and a replay command. A seed repeats the plot, but not the order of events
// within one instant. A paused node only loses its link: its timers go on. A killed one closes its store.
package eviction
