package main

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/foldtest"

	ringv1 "github.com/typedfold/fold/examples/hashring/gen/ring/v1"
	"github.com/typedfold/fold/examples/hashring/gen/ring/v1/ringv1fold"
	"github.com/typedfold/fold/examples/hashring/ring"
)

func TestARegisteredOriginLeavesWithItsProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := foldtest.Shared()
		rings := ring.NewRings()
		node := foldtest.Open(t, ringv1fold.Ring, fleet, rings.Follow())
		expect := func(when string, want ...string) {
			t.Helper()
			time.Sleep(time.Minute) // takes no time

			var got []string
			for _, m := range rings.Get("cdn").Members() {
				got = append(got, m.ID)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("%s, the ring has %q, want %q", when, got, want)
			}
		}

		joined := &ringv1.Origin{Ring: "cdn", OriginId: "joined", Address: "a:80", Weight: 1}
		if _, err := node.Tables.Origin.Put(t.Context(), joined); err != nil {
			t.Fatal(err)
		}

		process := foldtest.Start(t, ringv1fold.Ring, fleet)
		registered := &ringv1.Origin{Ring: "cdn", OriginId: "registered", Address: "b:80", Weight: 1}
		if err := ring.Register(process.DB, registered, 10*time.Second, nil); err != nil {
			t.Fatal(err)
		}
		expect("at first", "joined", "registered")

		process.CutOff()
		expect("while the origin is cut off", "joined")

		process.Reconnect()
		expect("once it is back", "joined", "registered")

		process.Crash()
		expect("after its crash", "joined")
	})
}

func TestRegisterRefusesAnInvalidOrigin(t *testing.T) {
	db := foldtest.Open(t, ringv1fold.Ring)
	for name, origin := range map[string]*ringv1.Origin{
		"no address":     {Ring: "cdn", OriginId: "o1", Weight: 1},
		"an overlong ID": {Ring: "cdn", OriginId: strings.Repeat("o", 1<<16), Address: "a:80", Weight: 1},
	} {
		if err := ring.Register(db, origin, 10*time.Second, nil); err == nil {
			t.Errorf("Register accepts an origin with %s, want an error", name)
		}
	}
}
