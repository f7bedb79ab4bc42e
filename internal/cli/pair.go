package cli

import (
	"fmt"
	"io"
	"regexp"
	"strings"
)

// Pair is an argument that selects rows or nodes, such as tenant=acme.
type Pair struct {
	Name, Value string
	// Literal is true for NAME:=VALUE, which says that no character is meant as an operator.
	Literal bool
}

// ParsePair splits an argument at its first equals sign. It returns false if there is none.
func ParsePair(arg string) (Pair, bool) {
	name, value, ok := strings.Cut(arg, "=")
	name, literal := strings.CutSuffix(name, ":")
	return Pair{Name: name, Value: value, Literal: literal}, ok
}

// The syntax of other programs' filters, which a Pair takes as plain text.
var (
	// operatorBefore matches the end of the name in a!=b, a>=b or "a = b".
	operatorBefore = regexp.MustCompile(`[!<>~^$*\s]$`)
	// operatorAfter matches the value in a==b or a=~b, but not the paths =/api and ~/bin.
	operatorAfter = regexp.MustCompile(`^[=~]([^/]|$)`)
	// secondPair matches the value in a=1,b=2, but not a distinguished name such as CN=ann,O=acme.
	secondPair = regexp.MustCompile(`^[^=]*,[^=]+=`)
	// maybeSyntax matches what is common in both filters and real values: wildcards, lists, quotes and conjunctions.
	maybeSyntax = regexp.MustCompile(`[*?,|]|[;&\s].*=|^[\s"'!<>~=^(\[]|(\s|\.\.\.)$`)
)

// doubt says how p may be misread, or returns "". It does not quote the value, which may be a secret.
// likely is false if real values often look like that.
func (p Pair) doubt() (reason string, likely bool) {
	switch {
	case p.Literal:
		return "", false
	case operatorBefore.MatchString(p.Name) || operatorAfter.MatchString(p.Value):
		return "the only operator is a single =", true
	case secondPair.MatchString(p.Value):
		return "a comma does not separate filters", true
	case strings.ContainsAny(p.Name, "*?,|") || maybeSyntax.MatchString(p.Value):
		return "a filter has no wildcards, lists, quotes or other operators than =", false
	}
	return "", false
}

// Doubtful reports whether WarnOfNoMatch has something to say about p.
func (p Pair) Doubtful() bool {
	reason, _ := p.doubt()
	return reason != ""
}

const (
	readAsText = "nothing matches, and the filter on %q was read as plain text: %s"
	ifMeant    = "if the text is meant as it is, write NAME:=VALUE"
)

// WarnOfNoMatch is called when the pairs in args have selected nothing. It warns of each that may have another
// program's syntax. Pairs that do select something need no check, since a real value has their characters.
func WarnOfNoMatch(warnings io.Writer, args []string) {
	for _, arg := range args {
		p, _ := ParsePair(arg)
		if reason, _ := p.doubt(); reason != "" {
			fmt.Fprintf(warnings, "fold: warning: "+readAsText+"; "+ifMeant+"\n", p.Name, reason)
		}
	}
}

// ExplainNoMatch is like WarnOfNoMatch, but returns a usage error for a pair that is likely to have such syntax.
// It is not for a command that removes rows, which must succeed when it is repeated.
func ExplainNoMatch(warnings io.Writer, args []string) error {
	for _, arg := range args {
		p, _ := ParsePair(arg)
		if reason, likely := p.doubt(); likely {
			return Usage("give each filter by itself, as NAME=VALUE; "+ifMeant, readAsText, p.Name, reason)
		}
	}
	WarnOfNoMatch(warnings, args)
	return nil
}
