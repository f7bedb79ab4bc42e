// Package week tests that routine operations need no person, on each kind of bucket.
//
// TestOrdinaryWeek gives each kind a fleet of three nodes. A program without a node overwrites two hot keys, puts and
// deletes other rows, and leaves most rows alone. Meanwhile the nodes increment the oldest rows with Mutate. The steps
// are:
//
//   - The fleet starts, and runs until each limit has evicted rows.
//   - One node restarts.
//   - A rollout keeps the disks.
//   - A rollout replaces each node by one with an empty disk.
//   - NATS restarts, and the writer is back before the nodes.
//   - Two nodes leave, and the last one restarts.
//   - If it keeps evicted rows, it stays away until the bucket has evicted an update that it has missed.
//   - If it keeps none, an audit ends all that it owes.
//
// Each absence lasts for seconds and contains overwrites, so a node finds revisions missing when it returns. After each
// step, no node may report a problem, have logged a warning, have failed a write, or differ from a model of the rows.
// The exceptions are in the field doubts of each kind, and the test fails if one of them does not occur.
//
// All kinds share one real server on virtual time, so the machine's speed decides nothing. A leaf node needs sockets,
// so the mirrors are on that server too, and reach their origins through forwarded requests. The test does not cover
// clusters, artifacts, killed processes or nodes of earlier releases.
//
// Each pair of a kind and a step is a subtest, but -run selects only what is reported. To play only some kinds, pass
// -fold.kinds=REGEXP, which also prints their nodes' logs after a failure.
package week
