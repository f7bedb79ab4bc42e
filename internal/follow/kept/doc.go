// Package kept reads the rows that a bucket has evicted from the store of a node, for that node or for somebody who
// asks it.
//
// A command asks for the keys that it has not found in the bucket, with a [Question]. A node that may have missed
// evicted updates collects its peers' offers, and asks one of them for its rows, a [Page] at a time. This package has
// the formats and the decisions, and package peers carries the messages.
//
// # The path of a doubt
//
// A bucket with a max age or a size limit removes messages without telling anybody. If it removes some that a store has
// not received, the store may lack a row, or have one that was changed or deleted since. That is a doubt. On a bucket
// without such a limit there is none, since a comparison with the bucket settles every row. docs/adr/recovery.md has
// the reasons and the limits.
//
//	arise    the watch skips revisions that may have been evicted      package eviction, follower/gaps.go
//	record   the commit that passes them also stores the doubt         machine/doubts.go, missed.go
//	mark     an audit marks the rows that the bucket lacks             follower/audit.go
//	ask      the node collects offers, and picks the best peer         peers/fill.go, search.go
//	settle   each page adds, removes or confirms rows                  settle.go, follower/pages.go
//	end      the store misses only what it and that peer have missed   missed.go
//
// A doubt arises in a first load of a bucket that has evicted already, and when a node returns after its updates were
// evicted. The store records it three times, for three readers:
//
//   - The pending audit says that something was missed. It drives the status and the alerts, and travels in artifacts.
//   - [Missed] says which revisions. A peer needs that to tell a row that this store has deleted from one that it has
//     never received. For the same purpose, a store with a doubt records the deletes that it applies ([Deletes]).
//   - A mark on a row says that the bucket lacked the row after the gap. Such a row is unconfirmed: it is served, but
//     a conditional write of it is refused, since it could undo a change that the node has missed.
//
// The node goes on following the bucket while it asks. A new store is not ready until a peer has answered, or no
// [Marker] in the roster says that some node keeps evicted rows. A store that has served before waits for one attempt
// and then stays ready, so that a returning node can't take a fleet down.
//
// A peer that has missed nothing ends the doubt. One with a doubt of its own narrows it, and the node keeps asking, so
// a fleet heals whenever some node has seen each update. If none has, only an operator can decide. The command fold
// confirm then serves one store as a peer that has missed nothing (peers/confirm.go).
package kept
