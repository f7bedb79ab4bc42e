package resident

import (
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

func TestASlowPartDelaysOnlyItsOwnReaders(t *testing.T) {
	for slow := range 2 {
		var gates [2]Gate
		quick, changed := 1-slow, false
		parts := []Part{{Gate: &gates[0]}, {Gate: &gates[1]}}
		parts[quick].Change = func() {
			changed = true
			if gates[slow].changes.Load()%2 == 0 {
				t.Error("a part is changed while the other's gate is open")
			}
		}
		parts[slow].Change = func() {
			seen := make(chan bool, 1)
			go func() {
				gates[quick].Pass()
				seen <- changed
			}()
			select {
			case ok := <-seen:
				if !ok {
					t.Error("a reader misses one part after the other has begun")
				}
			case <-time.After(time.Minute):
				t.Error("a reader waits for the other part")
			}
		}
		ChangeAll(parts)
	}
}

func TestReplaceDelaysNoReaderOfAnotherValue(t *testing.T) {
	var g Gate
	g.Replace("new", func() {
		for _, value := range []any{"old", "another row", nil} {
			found := make(chan any, 1)
			go func() {
				g.Pass()
				found <- g.Lookup(func() any { return value })
			}()
			if got := testkit.Receive(t, "a lookup during Replace", found); got != value {
				t.Errorf("Lookup returns %v, want %v", got, value)
			}
		}
	})

	if g.replacement.Load() != nil {
		t.Error("the gate keeps the value, which a purge could then not free")
	}
}

func TestReplaceDelaysReadersOfItsValueOrOfSeveralRows(t *testing.T) {
	for name, read := range map[string]func(*Gate){
		"Lookup": func(g *Gate) { g.Lookup(func() any { return "new" }) },
		"Read":   func(g *Gate) { g.Read(func() {}) },
	} {
		var g Gate
		var complete atomic.Bool
		begun, sawAll := make(chan bool), make(chan bool, 1)
		g.Replace("new", func() {
			go func() {
				begun <- true
				read(&g)
				sawAll <- complete.Load()
			}()
			<-begun
			for range 100 {
				runtime.Gosched() // lets a reader return that does not wait
			}
			complete.Store(true)
		})

		if !testkit.Receive(t, name, sawAll) {
			t.Errorf("%s returns halfway through Replace", name)
		}
	}
}
