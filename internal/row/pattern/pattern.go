// Package pattern defines host, path and CIDR patterns: which are valid, their canonical text, and their tokens.
//
// A pattern matches what is looked up if its token is a prefix of that one's token, and a longer token is more specific.
// The tokens of patterns are stored, and have no control characters.
//
//	host        a.example.com  "com.example.a$"    *.example.com  "com.example."    *  ""    ::1  "[::1$"
//	path        /api/v1        "/api/v1/"          /              "/"
//	exact path  =/api          "/api/./"           =/api/         "/api//"
//	CIDR        10.0.0.0/8     "400001010"         ::/0           "6"
//
// Errors never quote the pattern, since it is part of a row.
package pattern

// Limits of patterns. They also bound the work for a lookup.
const (
	maxHost      = 253
	maxLabel     = 63
	maxHostInput = 4 * (maxHost + 1) // in UTF-8

	// MaxPath is the most bytes in the path of a pattern.
	MaxPath = 1024
	// MaxSegments is the most segments in it.
	MaxSegments = 32
	// MaxToken is the length of the longest token.
	MaxToken = MaxPath + len("/") + len(endWithoutSlash)
)

// asString returns b as a string. It does not allocate if that equals known.
func asString(b []byte, known string) string {
	if string(b) == known {
		return known
	}
	return string(b)
}
