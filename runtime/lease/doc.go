// Package lease elects the node that exports an artifact in each round.
//
// A lease avoids duplicate work; it is not a lock. Each node checks expiry against its own clock, so two can hold it at
// once, at the cost of an extra artifact. Correctness depends only on the artifact pointer, which never moves back
// (protocol.PointerPublishAllowed).
//
// The record is identical to that of the Rust library slipstream, so nodes of both can share a lease.
package lease
