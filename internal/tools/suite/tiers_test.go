package suite

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"
)

func TestEachTestIsInATier(t *testing.T) {
	s, err := Load(fstest.MapFS{
		"a/a_test.go":                   {Data: []byte(header + "func TestA() {}\nfunc TestB() { testkit.IsLong() }")},
		"benchmarks/b_test.go":          {Data: []byte(header + "func BenchmarkB() {}")},
		"tagged/t_test.go":              {Data: []byte("//go:build clouds\n\n" + header + "func TestTagged() {}")},
		"a/heavy_test.go":               {Data: []byte("//go:build !firsttier\n\n" + header + "func TestHeavy() {}")},
		"examples/e/e_test.go":          {Data: []byte(header + "func TestOfAProgram() {}")},
		"internal/sys/early/e_test.go":  {Data: []byte(header + "func Example() {}")},
		"internal/tools/demo/d_test.go": {Data: []byte(header + "func TestOfAHarness() {}")},
	})
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprint(s.FirstTier().Args(), s.SecondTier().Args())
	const want = "[./internal/sys/early ./a] " +
		"[-run=^(TestB|TestHeavy|TestOfAHarness|TestOfAProgram)$ ./a ./examples/e ./internal/tools/demo]"
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestARunShowsItsProgressAndNamesItsFailures(t *testing.T) {
	for _, c := range []struct {
		last string
		exit error
		want string
	}{
		{"ok  \tb\t1s\n", nil, "<nil>"},
		{"ok  \tb\t1s\n", errors.New("killed"), "FAIL: 2 of 2 packages passed in 40s: killed"},
		{"FAIL\tb [build failed]\nFAIL", errors.New("exit 1"), "FAIL: 1 of 2 packages passed in 40s; these failed: b"},
		{"", nil, "FAIL: 1 of 2 packages passed in 40s; no line reports the others (for -json, call go test yourself)"},
	} {
		synctest.Test(t, func(t *testing.T) {
			const first = "ok  \ta\t(cached)\n"
			r, w := io.Pipe()
			go func() {
				defer w.Close()
				fmt.Fprint(w, first)
				time.Sleep(40 * time.Second)
				fmt.Fprint(w, c.last)
			}()
			var out strings.Builder
			p := progress{tier: Tier{dirs: []string{"a", "b"}}, began: time.Now()}
			p.follow(r, &out)
			want := first + "...\t1 of 2 packages after 30s; compiling or running b and those after it\n" + c.last
			if got := fmt.Sprint(p.verdict(c.exit)); got != c.want || out.String() != want || p.cached != 1 {
				t.Errorf("got %q with %d cached, want %q; the output is\n%s", got, p.cached, c.want, &out)
			}
		})
	}
}
