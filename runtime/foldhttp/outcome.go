package foldhttp

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/sys/human"
	"github.com/typedfold/fold/runtime"
)

// The page describes a repair or an audit in sentences. /statusz has its decisions with their inputs.

var exactTime = regexp.MustCompile(`(\d{4}-\d\d-\d\d)T(\d\d:\d\d:\d\d)(\.\d+)?Z`)

// wholeSeconds writes the times in an error's text as the rest of the page does.
func wholeSeconds(text string) string { return exactTime.ReplaceAllString(text, "$1 $2 UTC") }

// outcome returns the sentences about a report.
func outcome(r *runtime.RepairReport) string {
	text := []string{condition.RepairPlan(r.Plan)}
	if !strings.HasPrefix(r.Plan, "audit") {
		text = []string{condition.RepairCause(r.Cause), cmp.Or(condition.RepairPlan(r.Plan), r.Plan)}
	}
	for _, d := range r.Decisions {
		if d.Kernel == "artifact" && d.Answer == "refused" {
			text = append(text, fmt.Sprintf("An artifact was refused: %v.", d.Inputs["why"]))
		}
	}
	switch {
	case r.Error != "":
		text = append(text, "It failed: "+r.Error)
	case r.Put+r.Deleted == 0:
		text = append(text, "No row changed.")
	default:
		text = append(text, fmt.Sprintf("Rows written: %s. Rows deleted: %s.",
			human.Count(r.Put), human.Count(r.Deleted)))
	}
	return strings.Join(strings.Fields(strings.Join(text, " ")), " ")
}
