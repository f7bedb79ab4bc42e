package recovery

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// ForcibleReasons returns the reasons of the obstacles that can be Forcible.
func ForcibleReasons() []string {
	return []string{
		"compacted", "mass_delete", "missing_nodes", "no_room", "not_following", "older_store", "rejected_values",
		"unconfirmed_rows", "undecided_nodes", "unwritable_nodes",
	}
}

// Force is the value of the flag --force: the risks that the operator accepts. The zero value accepts none.
type Force struct {
	all     bool
	reasons []string
}

// Accepts reports whether the obstacles with a reason are to be overridden.
func (f *Force) Accepts(reason string) bool { return f.all || slices.Contains(f.reasons, reason) }

// Set adds reasons that are separated by commas. The text "true" stands for all of them.
func (f *Force) Set(text string) error {
	if all, err := strconv.ParseBool(text); err == nil {
		*f = Force{all: all}
		return nil
	}
	for reason := range strings.SplitSeq(text, ",") {
		if !slices.Contains(ForcibleReasons(), reason) {
			return fmt.Errorf("the risks are %s", strings.Join(ForcibleReasons(), ", "))
		}
		f.reasons = append(f.reasons, reason)
	}
	return nil
}

func (f *Force) String() string { return strings.Join(f.reasons, ",") }

// Type names the value in the help.
func (f *Force) Type() string { return "risks" }
