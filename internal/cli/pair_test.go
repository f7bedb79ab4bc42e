package cli_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
)

func TestExplainNoMatch(t *testing.T) {
	for want, args := range map[string][]string{
		"refused": {
			"a!=hush", "a==hush", "a=~hush", "a>=1", "a<=1", "a^=hush", "a = hush", "a=hush,b=2", "a=1, b!=2", "a==",
		},
		"warned": {
			"a=hush*", "a=hush,b", "a=hush|b", "a=1 and b=2", "a=1&b=2", `a="hush"`, "a=!hush", "a==/api", "a=~/bin",
			"a=CN=ann,O=acme", "labels.*.x=1", "a=users/...",
		},
		"silent": {"a=b", "a=", "a=/w==", "a=b=c", "a=10.0.0.7:80", "a=two words", "a...=b/c", "a:==b", "a!:=1,b=*"},
	} {
		for _, arg := range args {
			var warnings strings.Builder
			err := cli.ExplainNoMatch(&warnings, []string{"plain=1", arg})
			got := "silent"
			if err != nil {
				got = "refused"
			} else if warnings.Len() > 0 {
				got = "warned"
			}
			if said := fmt.Sprint(warnings.String(), err); got != want || strings.Contains(said, "hush") {
				t.Errorf("%s is %s, want %s and no value: %s", arg, got, want, said)
			}
		}
	}
}
