package kept

import (
	"regexp"
	"strings"
)

var variable = regexp.MustCompile(`\{[^}]*\}`)

// Shape returns a key pattern without the names of its variables, which a release may change.
func Shape(pattern string) string { return variable.ReplaceAllString(pattern, "*") }

// Matches reports whether a key has the literals and the length of a key pattern, or of its Shape.
func Matches(pattern, key string) bool {
	for more := true; more; {
		var token string
		token, key, more = strings.Cut(key, ".")

		var want string
		var wantsMore bool
		if strings.HasPrefix(pattern, "{") {
			want, pattern, _ = strings.Cut(pattern, "}")
			if strings.HasSuffix(want, "...") {
				return true
			}
			pattern, wantsMore = strings.CutPrefix(pattern, ".")
		} else if want, pattern, wantsMore = strings.Cut(pattern, "."); want != "*" && want != token {
			return false
		}
		if wantsMore != more {
			return false
		}
	}
	return true
}

// LiteralPrefix returns what all keys of a pattern or a shape begin with.
func LiteralPrefix(pattern string) string {
	if i := strings.IndexAny(pattern, "{*"); i >= 0 {
		return pattern[:i]
	}
	return pattern
}
