package natsdial

import "strings"

// RedactURLs masks possible credentials in a list of URLs, even invalid ones: the text from each scheme to the last @
// before the next scheme, and any query.
func RedactURLs(list string) string {
	parts := strings.Split(list, "://")
	for i, part := range parts {
		next := "" // the comma and the next one's scheme
		if comma := strings.LastIndexByte(part, ','); comma >= 0 && i < len(parts)-1 {
			part, next = part[:comma], part[comma:]
		}
		query, at := strings.IndexByte(part, '?'), strings.LastIndexByte(part, '@')
		switch {
		case query >= 0 && at > query:
			part = "***"
		case query >= 0:
			part = part[:query+1] + "***"
		}
		if at >= 0 && part != "***" {
			part = "***" + part[at:]
		}
		parts[i] = part + next
	}
	return strings.Join(parts, "://")
}
