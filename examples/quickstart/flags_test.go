package quickstart

import (
	"flag"
	"fmt"
	"io"
	"strings"
	"testing"
)

func TestFlagsMayFollowArguments(t *testing.T) {
	for line, want := range map[string]string{
		"":                       "1 [] <nil>",
		"--weight 2 a b":         "2 [a b] <nil>",
		"a --weight=2 b":         "2 [a b] <nil>",
		"a - --weight 2":         "2 [a -] <nil>",
		"a -- -b c --weight 2":   "1 [a -b c --weight 2] <nil>",
		"a b --weight":           "1 [] flag needs an argument: -weight",
		"a b --no-such-flag two": "1 [] flag provided but not defined: -no-such-flag",
	} {
		fs := flag.NewFlagSet("join", flag.ContinueOnError)
		fs.SetOutput(io.Discard)
		weight := fs.Int("weight", 1, "")
		args, err := ParseArgs(fs, strings.Fields(line))
		if got := fmt.Sprint(*weight, args, err); got != want {
			t.Errorf("%q gives %s, want %s", line, got, want)
		}
	}
}

func TestAStrayArgumentIsRefusedAndNotShown(t *testing.T) {
	err := ParseFlags(flag.NewFlagSet("serve", flag.ContinueOnError), []string{"nats://ann:hunter2@host"})
	if err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("error %v", err)
	}
}
