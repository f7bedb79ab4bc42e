package condition

import "strings"

var causeTexts = map[string]string{
	"cursor expired":   "The bucket had dropped updates that this node had not read.",
	"keys overwritten": "The keys were written again while this node was away, which is normal.",
	"no cursor":        "The node started without a position in the bucket.",
	"log replaced":     "The bucket was deleted and created again.",
	"log rewound":      "The bucket lost its latest writes, as after the restore of a backup.",
}

var planTexts = map[string]string{
	"stop":              "The node may not repair that by itself.",
	"relist":            "The repair reads the bucket's current values again.",
	"restore":           "The repair takes the rows of an artifact.",
	"adopt":             "The repair replaces the rows with those of the bucket as it is now.",
	"refuse relist":     "The bucket may have evicted rows, so reading it again would lose them.",
	"no restore source": "The repair needs an artifact, and the node has no source for one.",
	"continue": "Without an artifact, the node keeps the rows that the bucket no longer lists, " +
		"and marks them as unconfirmed.",
	"audit: list":     "The audit compares the rows with the bucket's keys.",
	"audit: unproven": "The bucket evicts values, so its keys can't show which rows were deleted.",
}

// RepairCause returns the sentence for the cause in a repair's report, or "" if there is none.
func RepairCause(cause string) string { return causeTexts[cause] }

// RepairPlan returns the sentence for the plan in the report of a repair or an audit, or "" if there is none.
func RepairPlan(plan string) string { return planTexts[plan] }

// RepairClauses returns RepairCause and RepairPlan in the form of a log attribute or a line of fold status.
// A cause or a plan without a sentence is returned as it is.
func RepairClauses(cause, plan string) (why, how string) {
	return clause(causeTexts[cause], cause), clause(planTexts[plan], plan)
}

func clause(sentence, otherwise string) string {
	if sentence == "" {
		return otherwise
	}
	return strings.ToLower(sentence[:1]) + strings.TrimSuffix(sentence[1:], ".")
}
