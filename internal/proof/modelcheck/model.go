// Package modelcheck is an explicit-state model checker. It visits every reachable state breadth first and checks the
// model's properties, so the first counterexample is a shortest one. A counterexample prints as a trace and as a call that
// replays it in a test.
//
// Models are written in Go and call production code for their decisions, so the results apply to that code.
//
// A model simulates the bucket, disks and clocks. TestModelledDecisionsShip fails if only models call one of the
// product's pure functions. A model's properties use its own record of writes, never the code under test. A model
// also fails if its search is cut off, or if a "sometimes" property is never reached. The comment at the top of each
// model says what it covers.
//
// A mutation is a deliberate bug in a model: one false input, or one missing step. It must violate the property that
// it names, which shows that the property can fail.
//
//	go run ./internal/proof/modelcheck/cmd/models -run '^repair'              # models whose names match
//	go run ./internal/proof/modelcheck/cmd/models -mutants -run 'livewatch/'  # mutations whose names match
//
// A counterexample prints a call such as modelcheck.RequireReplay(t, m, []int{0, 2, 1}). Paste it into a test in
// package models, with m set to the named model.
package modelcheck

// Model is a state machine and its properties. Its functions are called concurrently: they must share no mutable state, and
// their results must depend only on their arguments.
type Model[S, A any] struct {
	Name string
	// Init lists the initial states.
	Init []S
	// Actions appends the actions possible in s to out, always in the same order.
	Actions func(s S, out []A) []A
	// Next returns the state after a, or false if a is not enabled in s. It must not modify s.
	Next func(s S, a A) (next S, ok bool)
	// Encode appends bytes that identify s. Encoding a canonical form merges symmetric states; every property must then give
	// the same result for all of them.
	Encode     func(s S, out []byte) []byte
	Properties []Property[S]
	// Fair reports whether a can still happen once faults have stopped. If nil, every action is fair.
	Fair func(a A) bool
	// ShowState and ShowAction format traces. If nil, %+v is used.
	ShowState  func(S) string
	ShowAction func(A) string
}

// Property is a condition to check. Create one with [Always], [Step], [Sometimes], [Terminal], [Reachable] or
// [FairEventually].
type Property[S any] struct {
	Name  string
	kind  kind
	holds func(S) bool
	step  any // a func(S, A, S) bool
}

type kind uint8

const (
	always kind = iota
	step
	sometimes
	terminal
	reachable
	fairEventually
)

// Always returns a property that must hold in every state.
func Always[S any](name string, holds func(S) bool) Property[S] {
	return Property[S]{Name: name, kind: always, holds: holds}
}

// Step returns a property that must hold for every transition. A must be the model's action type.
func Step[S, A any](name string, holds func(before S, a A, after S) bool) Property[S] {
	return Property[S]{Name: name, kind: step, step: holds}
}

// Sometimes returns a property that must hold in at least one state. It shows that the model reaches the situation it was
// written for.
func Sometimes[S any](name string, holds func(S) bool) Property[S] {
	return Property[S]{Name: name, kind: sometimes, holds: holds}
}

// Terminal returns a property that must hold in every state without outgoing transitions. A self-loop counts as a
// transition, so Next should return false for an action with no effect. The check fails if there is no terminal state.
func Terminal[S any](name string, holds func(S) bool) Property[S] {
	return Property[S]{Name: name, kind: terminal, holds: holds}
}

// Reachable returns the property that a goal state can be reached from every state.
func Reachable[S any](name string, goal func(S) bool) Property[S] {
	return Property[S]{Name: name, kind: reachable, holds: goal}
}

// FairEventually returns the property that every run of fair actions, from any state, reaches goal: no fair cycle avoids
// it, and it holds wherever no fair action is enabled.
func FairEventually[S any](name string, goal func(S) bool) Property[S] {
	return Property[S]{Name: name, kind: fairEventually, holds: goal}
}
