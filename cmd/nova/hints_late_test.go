package main

import (
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
)

func TestHintsAllowForALateWrite(t *testing.T) {
	unknown := client.ErrOutcomeUnknown
	refused := &net.OpError{Op: "dial", Err: errors.New("connection refused")}
	two := appended{Records: 2, End: &position{SeqNum: 7}}
	for _, c := range []struct {
		command string
		err     error
		want    string
	}{
		{"append", unknown, "a retry can store them twice"},
		{"append", errors.Join(unknown, refused), "a retry can store them twice"},
		{"append", &client.FenceError{Installed: "next", Resent: true}, "a retry can store them twice"},
		{"append --match-seq-num 5", &partialError{err: unknown}, "try again with the same --match-seq-num"},
		{"append --match-seq-num 5", &partialError{done: two, err: unknown},
			"remove the first 2 records from the input, and try again with --match-seq-num 7"},
		{"append --match-seq-num 5", &client.SequenceError{}, "an earlier attempt"},
		{"fence", unknownHint(unknown, "again"), "again; the first attempt can still arrive and replace a newer token"},
		{"rm", unknownHint(unknown, "again"), "don't create another stream at this address"},
		{"trim", unknownHint(unknown, "again"), "don't create another stream at this address"},
	} {
		p := new(program)
		verbs := map[string]func() *cobra.Command{
			"append": p.appendVerb, "fence": p.fenceVerb, "rm": p.rmVerb, "trim": p.trimVerb,
		}
		words := strings.Fields(c.command)
		verb := verbs[words[0]]()
		testkit.Must(t, verb.ParseFlags(words[1:]))
		if hint := hintOf(verb, c.err); !strings.Contains(hint, c.want) {
			t.Errorf("nova %s, after %v: the hint %q lacks %q", c.command, c.err, hint, c.want)
		}
	}
}
