// Package dst runs the real follower, repairs, tables and stores over a simulated bucket in virtual time. A story is
// a scenario such as an expired cursor. A schedule is a story with one way of delivering updates, and with faults at
// chosen commits of the store or calls of the bucket.
//
// "make dst" runs single faults and a sample of pairs, mostly on logstore. "make dst-deep" runs every pair, and
// triples. They check the fold's promise (docs/internals/correctness.md) after each commit, and that the fold, its
// hooks and an import of each export reach the true state. If the bucket breaks its contract, the fold must be
// correct, have a pending audit, or stop.
//
// A failed schedule prints the command that replays it. One that delivers updates one by one replays exactly. Others
// may need several tries.
//
// The tests TestOpen... do the same for fold.Open on Pebble, with faults in the log and in the file system.
package dst
