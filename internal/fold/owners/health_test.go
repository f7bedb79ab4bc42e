package owners

import (
	"errors"
	"slices"
	"testing"
)

func TestOneTasksSuccessDoesNotHideAnothersFailure(t *testing.T) {
	var got []error
	h := &Health{Report: func(err error) { got = append(got, err) }}
	a, b, errA, errB := h.reporter(), h.reporter(), errors.New("a"), errors.New("b")
	a.report(errA)
	b.report(nil)
	b.report(errB)
	b.report(nil)
	a.close()
	a.report(errA)
	if want := []error{errA, errB, errA, nil}; !slices.Equal(got, want) {
		t.Errorf("reported %v, want %v", got, want)
	}
}
