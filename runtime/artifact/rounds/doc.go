// Package rounds coordinates the nodes of a fleet in publishing artifacts. A Round is one export by
// the node that wins the lease. A Scheduler runs rounds often enough that a node that was offline
// can always be restored, and reports when that is at risk.
package rounds
