package modelcheck

import "fmt"

// TB is the part of testing.TB that the Require functions use.
type TB interface {
	Helper()
	Logf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// RequireOK checks a model and fails the test unless all its properties hold.
func RequireOK[S, A any](t TB, m Model[S, A], o Options) Report {
	t.Helper()
	r := Check(m, o)
	if err := r.Err(); err != nil {
		t.Fatalf("%v", err)
	}
	t.Logf("%s", r)
	return r
}

// RequireCaught checks a deliberately broken model. It fails the test unless property is violated within maxSteps steps and
// no other property is violated earlier.
func RequireCaught[S, A any](t TB, m Model[S, A], o Options, property string, maxSteps int) Report {
	t.Helper()
	mutation := MutationOf(m.Name, m, o, property, maxSteps)
	r := mutation.Run(o.Workers)
	line, err := mutation.Verify(r)
	if err != nil {
		t.Fatalf("%v", err)
	}
	t.Logf("%s", line)
	return r
}

// RequireReplay replays steps and fails the test if one is not enabled or a property is violated.
func RequireReplay[S, A any](t TB, m Model[S, A], steps []int) Trace {
	t.Helper()
	trace, err := Replay(m, steps)
	if err != nil {
		t.Fatalf("%v", err)
	}
	if len(trace.Violated) > 0 {
		t.Fatalf("model %s: %q is violated:\n%s", m.Name, trace.Violated, trace)
	}
	return trace
}

// Case is a model to check.
type Case struct {
	Name string
	// Deep marks a model that is too slow for the default run.
	Deep bool
	Run  func(workers int) Report
}

// CaseOf returns a Case that checks m.
func CaseOf[S, A any](m Model[S, A], o Options) Case {
	return Case{Name: m.Name, Run: func(workers int) Report {
		o := o
		o.Workers = workers
		return Check(m, o)
	}}
}

// DeepCaseOf is like [CaseOf] but sets Deep.
func DeepCaseOf[S, A any](m Model[S, A], o Options) Case {
	c := CaseOf(m, o)
	c.Deep = true
	return c
}

// Mutation is a deliberately broken model and the property that must detect the bug.
type Mutation struct {
	Name, Model, Property string
	// MaxSteps limits the length of the shortest counterexample.
	MaxSteps int
	Run      func(workers int) Report
}

// MutationOf returns a Mutation for the broken model m. List in o.Ignore the properties that the bug may violate earlier.
func MutationOf[S, A any](name string, m Model[S, A], o Options, property string, maxSteps int) Mutation {
	return Mutation{Name: name, Model: m.Name, Property: property, MaxSteps: maxSteps, Run: CaseOf(m, o).Run}
}

// Verify returns a line that describes how r caught the mutation, or an error if it did not.
func (m Mutation) Verify(r Report) (line string, err error) {
	steps, err := r.Caught(m.Property)
	if err != nil {
		return "", fmt.Errorf("mutation %s: %w", m.Name, err)
	}
	if steps > m.MaxSteps {
		return "", fmt.Errorf("mutation %s: %q is caught in %d steps, not in %d", m.Name, m.Property, steps, m.MaxSteps)
	}
	return fmt.Sprintf("caught %s by %s in %d steps", m.Name, m.Property, steps), nil
}
