// Package gate is the path of every write: a single row, a batch, a transaction, a plan, a revert or a command.
//
// The server can check one thing for each message: that a key's last message has a certain revision. Everything else
// that a write promises is either checked here beforehand, or turned into such a condition. docs/adr/writes.md has the
// reasons and the limits.
//
// # The path of a write
//
// The caller encodes and validates its rows, and passes them to [Gate.Write]. A single write is a batch of one, and
// differs only in the last step.
//
//	admit      once           rules that refuse an operation, or change its value or its TTL    gate.go
//	claim      each attempt   unique values become message IDs and conditions                   claim.go
//	sessions   each attempt   creates and deletes are tied to the revision that showed an owner  sessions.go
//	kept rows  each attempt   conditions on evicted rows become ones that the server can check   kept.go
//	fence      each attempt   the write expects the fence record that has the writer's token     send.go
//	bucket                    one message, or an atomic batch
//
// Admission applies its rules in this order:
//
//  1. A running function of Transact may write only through its batch (transaction.go).
//  2. The node's bucket must not be lost, and a session's row needs its session ([Rows.Check]).
//  3. An update keeps the JSON members that the schema lacks (members.go).
//  4. A row keeps or replaces its deadline (deadline.go).
//  5. No other row may have the key in another spelling (spelling.go), or one of the unique values (unique.go).
//
// These go by what a node serves, which costs no request, and read the bucket only before they refuse. A writer
// without the rows asks a running node, or lists the table (duplicates.go).
//
// Each later step calls the next one, and deals only with the refusals that it has caused. If a claim is taken, the
// first step checks the values again. If a session's row has changed, the second reads its owner again. If a row is
// gone, the third looks for a kept one. If the fence record has changed, the fourth reads it again. Any other error
// passes up unchanged, so the caller sees only the failures of its own conditions. No step sends again after
// kv.ErrOutcomeUnknown. Only the bucket does that, since it can recognize its own message.
//
// The order matters:
//
//   - Claims come first, since they hold for a few seconds, and must be for the operations as they were admitted. If
//     a session leaves out a delete on which the rules have counted, the write passes admission again.
//   - Sessions precede kept rows, since they decide which operations are sent, and with which conditions.
//   - The fence comes last, since a read that has found no fence holds for only two seconds.
//
// # Plans
//
// A plan or a revert may take longer than a claim lasts, and is not atomic. It is admitted as a whole, so that it can
// swap unique values ([Gate.Admit]). Each part then gets its claims ([Parts]), and enters the path at the kept rows
// ([Gate.Send] or [Gate.Pipeline]). It has no sessions.
package gate
