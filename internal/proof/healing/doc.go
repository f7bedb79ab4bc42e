// Package healing tests how a node of fold.Open gets its rows back: from the artifacts of its peers, after damage to its
// store, and from the process that it replaces. It also tests the NATS permissions that protect those rows.
package healing
