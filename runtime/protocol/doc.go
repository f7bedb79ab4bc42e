// Package protocol has decisions that correctness depends on, as pure functions without I/O, clock or context. Newer ones are in
// the internal package of their subject. The model checker calls the same functions as production code (docs/adr/following.md). Repair
// reports name them in snake case, such as plan_repair for [PlanRepair].
//
// It is not for applications, which use the module's root package.
//
// Revisions are JetStream stream sequences: they start at 1, and 0 means none. Times are Unix nanoseconds.
package protocol
