package week

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// These bound how long before and after its deadline a node may remove a row. A TTL is in whole seconds.
const (
	early = time.Second
	late  = 15 * time.Second
)

// model has the rows that the acknowledged writes have left. It knows nothing of revisions, audits or peers.
type model map[key]modelRow

type modelRow struct {
	value int
	// deadline is zero if the row never ends.
	deadline time.Time
}

// set records a write. A life of 0 is endless.
func (m model) set(k key, value int, life time.Duration) {
	row := modelRow{value: value}
	if life > 0 {
		row.deadline = time.Now().Add(life)
	}
	m[k] = row
}

// allowed returns the values that a row may have now.
func (m model) allowed(k key) []int {
	row := m[k]
	switch left := time.Until(row.deadline); {
	case row.deadline.IsZero(), left > early:
		return []int{row.value}
	case left > -late:
		return []int{row.value, absent}
	}
	return []int{absent}
}

// differences describes the first few of a node's rows that are wrong, or returns "". It skips the excused keys.
func (m model) differences(rows map[key]int, isExcused func(key) bool) string {
	var wrong []string
	check := func(k key) {
		if want := m.allowed(k); !isExcused(k) && !slices.Contains(want, rows[k]) {
			wrong = append(wrong, fmt.Sprintf("%v is %d, want one of %v", k, rows[k], want))
		}
	}
	for k := range m {
		check(k)
	}
	for k := range rows {
		if _, isKnown := m[k]; !isKnown {
			check(k)
		}
	}
	if len(wrong) == 0 {
		return ""
	}

	slices.Sort(wrong)
	return fmt.Sprintf("%d wrong rows (0 is no row): %s", len(wrong), strings.Join(wrong[:min(len(wrong), 3)], "; "))
}
