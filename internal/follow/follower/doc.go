// Package follower follows a log into a store. It is the shell around machine.M: it turns the machine's effects into
// calls, and their results into inputs. It sees raw updates only; a Handler gives them meaning.
//
// The order of things is decided in the machine, which has no goroutines, so that the model checker can run it through every
// interleaving. This package adds concurrency without adding orders: whatever happens elsewhere reaches the machine as an
// event in one inbox (event.go).
//
// # Goroutines
//
// The loop (follower.go) owns the machine, the queued batches and the next Status. It takes an event, steps the machine,
// starts the effects and publishes an immutable Status (status.go), which is how other goroutines see its state. It does not
// wait for the log, a hook or a commit, so it still meets a shutdown deadline when one of them hangs.
//
// The receiver (watch.go) owns one watch. For each Receive it collects a Batch, drops what is out of order, notes gaps and
// calls Handler.Parse. It parses the next batch while the worker commits the last. The machine stops asking when the queue is
// full, which bounds memory and in turn stops the watch's pull requests.
//
// The worker (flush.go) runs a flush: Handler.RunHooks, and then one Store.Apply. The loop lends it the flushState for each
// job, and gets it back with the result. The loop then calls Handler.Publish.
//
// A repair (repair.go), an audit (audit.go) and the sweeper (sweep.go) compare the store with the log in the background.
// The poller (repair.go, purges.go) reads the log's settings and counts, and asks for audits. None of them writes to the store. They
// send their changes to the loop (inject.go) and wait for the commit, so hooks, indexes and counts treat those like any update.
// So does an attempt to get evicted rows from the peers (fill.go, pages.go), which runs on its caller's goroutine.
//
// # Invariants
//
//  1. Rows and cursor change together. One Store.Apply holds the updates, everything derived from them, the cursor, the
//     log's identity and the pending audit. After a crash the store is at an earlier commit, and the watch resumes there.
//  2. Hooks run before the commit, so they see an update at least once. Status shows a cursor only after its commit and
//     Publish, so whoever a wait wakes can read the rows. The settled revision comes with a batch, and shows with its commit.
//  3. A doubt is committed no later than the cursor that passes it. A gap that may have held a delete marker adds a reason
//     to the pending audit in the same batch. Only a comparison with the log, a peer's rows or a restore clears it.
//     The machine holds the other kinds too (machine.Doubts). This package reports their causes, stores them and times
//     the audits.
//  4. Injected changes never move the cursor. A repair's outcome is committed after all of its changes, so a repair that is
//     interrupted runs again.
//  5. Background work can be out of date when it arrives. A change names the row version that it is based on, and is skipped
//     if the watch has written the row since. The loop refuses the changes of a canceled audit, of a sweep whose watch has
//     ended, and of any comparison that began before the first eviction was seen (superseded in repair.go).
//
// docs/internals/correctness.md connects these to package protocol and to the models.
package follower
