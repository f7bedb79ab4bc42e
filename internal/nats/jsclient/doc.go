// Package jsclient sends a bucket's requests to the JetStream API. It repeats those that an election leaves unanswered,
// moves away from a server that is cut off, and creates and deletes consumers. [Reach] records what the answers have
// shown about the stream's leader.
//
// It is apart from package jsapi because it needs natsperm, which depends on jsapi.
package jsclient
