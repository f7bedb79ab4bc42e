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
