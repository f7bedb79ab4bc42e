package suite

import (
	"fmt"
	"slices"
	"testing"
	"testing/fstest"
)

const header = `package p
import ("context"; "testing/synctest"; "time"; "github.com/typedfold/fold/internal/testkit"; "github.com/typedfold/fold/internal/testkit/kit")
`

func load(t *testing.T, tests string) *Suite {
	t.Helper()
	s, err := Load(fstest.MapFS{
		"internal/testkit/long.go":    {Data: []byte("package testkit\nfunc IsLong() {}\nfunc Long() { IsLong() }\nfunc Rounds() { IsLong() }")},
		"internal/testkit/kit/kit.go": {Data: []byte(header + "func Cluster() { testkit.Long() }\nfunc Single() {}")},
		"p/p_test.go":                 {Data: []byte(header + tests)},
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestTiers(t *testing.T) {
	s := load(t, `
type small struct{}
func (small) start() { kit.Single() }
type large struct{}
func (*large) start() { kit.Cluster() }
func newLarge() *large { return nil }
var cases = []func(){func() { testkit.Long() }}

func TestDirect() { testkit.Long() }
func TestMethod() { x := newLarge(); x.start() }
func TestOtherMethod() { small{}.start() }
func TestScaled() { testkit.Rounds() }
func TestTable() { for range cases {} }
func Testament() { testkit.Long() }
`)
	var got []string
	for _, test := range s.Tests {
		got = append(got, fmt.Sprint(test, test.InSecondTier(), test.MaySkip()))
	}
	want := []string{"p TestDirect true true", "p TestMethod true true", "p TestOtherMethod false false", "p TestScaled true false", "p TestTable true true"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRealWaits(t *testing.T) {
	s := load(t, `const ttl = 2 * time.Second
func pause() { time.Sleep(ttl) }
func virtualPause() { time.Sleep(ttl) }
func TestVirtual() { synctest.Test(func() { pause(); virtualPause() }) }
func TestReal() {
	pause()
	<-time.After(time.Hour)
	select { case <-time.After(time.Hour): }
	select { case <-time.After(time.Hour): case <-done: }
	select { case <-time.After(ttl / 2): case <-done: }
	context.WithTimeout(ctx, (ttl+time.Second)*2)
	testkit.Within(t, time.Minute)
	time.Sleep(ttl) // Real time:

	// Real time: it paces the load,
	// and a comment may have two lines.
	time.Sleep(ttl)
}
`)
	want := []string{
		"p/p_test.go:10: a sleep", "p/p_test.go:12: time.After of 1s", "p/p_test.go:13: context.WithTimeout of 6s",
		"p/p_test.go:15: a sleep", "p/p_test.go:4: a sleep", "p/p_test.go:9: a sleep",
	}
	if got := s.RealWaits(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
