package foldhttp

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"github.com/typedfold/fold/internal/sys/statuspage"
	runtime "github.com/typedfold/fold/runtime"
)

// The page describes a repair or an audit in sentences. /statusz has its decisions with their inputs.

var causeTexts = map[string]string{
	"cursor expired":   "The bucket had dropped updates that this fold had not read.",
	"keys overwritten": "The keys were written again while this fold was away, which is normal.",
	"no cursor":        "The fold started without a position in the bucket.",
	"log replaced":     "The bucket was deleted and created again.",
	"log rewound":      "The bucket lost its latest writes, as after the restore of a backup.",
}

var planTexts = map[string]string{
	"stop":              "The fold may not repair that by itself.",
	"relist":            "The repair reads the bucket's current values again.",
	"restore":           "The repair takes the rows of an artifact.",
	"adopt":             "The repair replaces the rows with those of the bucket as it is now.",
	"refuse relist":     "The bucket may have evicted rows, so reading it again would lose them.",
	"no restore source": "The repair needs an artifact, and the fold has no source for one.",
	"continue":          "Without an artifact, the fold keeps the rows that the bucket no longer lists, and marks them as unconfirmed.",
	"audit: list":       "The audit compares the rows with the bucket's keys.",
	"audit: unproven":   "The bucket evicts values, so its keys can't show which rows were deleted.",
	"audit: settled":    "An artifact showed which rows were deleted.",
}

var exactTime = regexp.MustCompile(`(\d{4}-\d\d-\d\d)T(\d\d:\d\d:\d\d)(\.\d+)?Z`)

// wholeSeconds writes the times in an error's text as the rest of the page does.
func wholeSeconds(text string) string { return exactTime.ReplaceAllString(text, "$1 $2 UTC") }

// outcome returns the sentences about a report.
func outcome(r *runtime.RepairReport) string {
	text := []string{planTexts[r.Plan]}
	if !strings.HasPrefix(r.Plan, "audit") {
		text = []string{causeTexts[r.Cause], cmp.Or(planTexts[r.Plan], r.Plan)}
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
		text = append(text, fmt.Sprintf("Rows written: %s. Rows deleted: %s.", statuspage.Count(r.Put), statuspage.Count(r.Deleted)))
	}
	return strings.Join(strings.Fields(strings.Join(text, " ")), " ")
}
