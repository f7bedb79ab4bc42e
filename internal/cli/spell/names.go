package spell

import "strings"

// Named returns the tables that name matches best: as a full name, as the end of one, or as either in any case.
// namesOf returns the full name of a table's message, and the table's name in Go.
func Named[T any](name string, tables []T, namesOf func(T) (full, inGo string)) (found []T) {
	endsWith := func(full, end string) bool { return strings.HasSuffix("."+full, "."+end) }
	for _, matches := range []func(full, inGo string) bool{
		func(full, _ string) bool { return full == name },
		func(full, _ string) bool { return endsWith(full, name) },
		func(full, inGo string) bool {
			return endsWith(strings.ToLower(full), strings.ToLower(name)) || strings.EqualFold(inGo, name)
		},
	} {
		for _, t := range tables {
			if matches(namesOf(t)) {
				found = append(found, t)
			}
		}
		if found != nil {
			break
		}
	}
	return found
}

// Nearest returns the name that word is probably a misspelling of, or "". It prefers one that is a single slip away.
// Otherwise it compares their pairs of adjacent letters.
func Nearest(word string, names []string) (best string) {
	for _, name := range names {
		if strings.EqualFold(word, name) {
			return name
		}
		if best == "" && oneSlipApart(strings.ToLower(word), strings.ToLower(name)) {
			best = name
		}
	}
	if best != "" {
		return best
	}
	given := "^" + strings.ToLower(word) + "$"
	bestShare := 0.39
	for _, name := range names {
		known := "^" + strings.ToLower(name) + "$"
		common := 0
		for i := range len(known) - 1 {
			if strings.Contains(given, known[i:i+2]) {
				common++
			}
		}
		if share := float64(common) / float64(max(len(given), len(known))-1); share > bestShare {
			best, bestShare = name, share
		}
	}
	return best
}

// oneSlipApart reports whether two words differ by one added or changed letter, or by two swapped ones.
func oneSlipApart(a, b string) bool {
	if len(a) < len(b) {
		a, b = b, a
	}
	if len(a) < 3 { // most words of this length are one letter apart
		return len(a) == 2 && b == a[1:]+a[:1]
	}
	for b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if len(a) != len(b) {
		return a[1:] == b
	}
	if len(a) <= 1 || a[1:] == b[1:] {
		return true
	}
	areSwapped := a[0] == b[1] && a[1] == b[0]
	return areSwapped && a[2:] == b[2:]
}
