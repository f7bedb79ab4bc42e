package layout

import (
	"errors"
	"testing"
	"testing/synctest"
)

func TestTheFirstDamageWakesTheFold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		flag, first := NewDamageFlag(func(error) {}), errors.New("a bad block")
		var seen []error
		flag.OnSet(func() { seen = append(seen, flag.Err()) })
		flag.Set(first)
		flag.Set(errors.New("another"))
		synctest.Wait()
		if len(seen) != 1 || seen[0] != first {
			t.Errorf("the fold saw %v, want only %v", seen, first)
		}
	})
}
