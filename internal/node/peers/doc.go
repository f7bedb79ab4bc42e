// Package peers has what the nodes of a bucket ask each other, over core NATS.
//
// They pass on the rows that the bucket has evicted, in pages, and leave markers which say that such rows exist.
// Package kept has the decisions, and explains that path. A new node also asks whether a survivor holds the rows of a
// lost bucket, and whether a ready node's tables conflict with its own.
package peers
