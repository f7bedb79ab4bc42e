package pattern

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// exactSign precedes the path of a pattern that matches only that path.
const exactSign = "="

// The token of an exact path, and of a request's, ends in a segment that no cleaned path has.
const (
	endWithSlash    = "/"
	endWithoutSlash = "./"
)

var (
	errPath = fmt.Errorf(`not a path pattern: write a prefix such as "/api" or an exact path such as "=/api", `+
		`of up to %d segments and %d bytes, without control characters and without a segment "." or ".."`, MaxSegments, MaxPath)
	errGlob = errors.New(`a path pattern has no wildcards, variables or query: ` +
		`write "/api" for that path and all below it, or "=/api" for that path alone`)
	errExactGlob = errors.New(`a path pattern has no wildcards, variables or query: ` +
		`write "=/api" without them, or "/api" to match all below it too`)
	errEscaped = errors.New(`a path pattern is compared with the decoded path: write "/a b", not "/a%20b"`)

	glob   = regexp.MustCompile(`[*?]|\{.*\}|\[[!^]?(\w-\w)+\]`)
	escape = regexp.MustCompile(`%[[:xdigit:]]{2}`)
)

// CheckLiteralPath returns an error for a path pattern that looks like a glob or has a percent escape. Such a pattern may be
// valid, but it matches those very characters, which is hardly ever meant.
func CheckLiteralPath(pattern string) error {
	switch {
	case !strings.ContainsAny(pattern, "*?{[%"):
		return nil
	case glob.MatchString(pattern) && strings.HasPrefix(pattern, "="):
		return errExactGlob
	case glob.MatchString(pattern):
		return errGlob
	case escape.MatchString(pattern):
		return errEscaped
	}
	return nil
}

// CanonicalPath returns the one spelling of all path patterns that have the same token: without repeated slashes, and
// without a final one unless it is exact or the root. It does not allocate if the pattern is canonical.
func CanonicalPath(pattern string) (string, error) {
	path, exact, err := parsePath(pattern)
	if err != nil {
		return "", err
	}
	text := make([]byte, 0, MaxToken)
	if exact {
		text = append(text, exactSign...)
	}
	text, _ = appendSegments(text, path)
	keepSlash := len(text) == 1 || exact && strings.HasSuffix(path, "/")
	if !keepSlash {
		text = text[:len(text)-1]
	}
	return asString(text, pattern), nil
}

// AppendPath appends the token of a path pattern.
func AppendPath(dst []byte, pattern string) ([]byte, error) {
	path, exact, err := parsePath(pattern)
	switch {
	case err != nil:
		return dst, err
	case exact:
		return AppendPathQuery(dst, path), nil
	}
	dst, _ = appendSegments(dst, path)
	return dst, nil
}

// AppendPathQuery appends the token of a request's path. It is cleaned as http.ServeMux does, so that /open/../admin is not
// under /open: by path.Clean, except that a final slash stays.
func AppendPathQuery(dst []byte, path string) []byte {
	b, whole := appendSegments(dst, path)
	switch {
	case !whole: // no exact pattern matches it
		return b
	case len(b) == len(dst)+1 || strings.HasSuffix(path, "/"):
		return append(b, endWithSlash...)
	}
	return append(b, endWithoutSlash...)
}

// parsePath checks a pattern and returns its path.
func parsePath(pattern string) (path string, exact bool, err error) {
	path, exact = strings.CutPrefix(pattern, exactSign)
	if pattern != "" && !strings.HasPrefix(path, "/") || len(path) > MaxPath || strings.ContainsFunc(path, isControl) {
		return "", false, errPath
	}
	segments := 0
	for segment := range strings.SplitSeq(path, "/") {
		if segment != "" {
			segments++
		}
		switch {
		case segment == "*":
			return "", false, errGlob
		case segment == "." || segment == ".." || segments > MaxSegments:
			return "", false, errPath
		}
	}
	return path, exact, nil
}

func isControl(r rune) bool { return r < ' ' || r == 0x7F }

// appendSegments appends a slash, and each segment of the cleaned path with a slash after it. It leaves out the segments
// from the first one on that no pattern can have. whole is false if it did.
func appendSegments(dst []byte, path string) (_ []byte, whole bool) {
	b := append(dst, '/')
	kept, omitted := 0, 0
	for path != "" {
		var segment string
		switch segment, path, _ = strings.Cut(path, "/"); {
		case segment == "" || segment == "." || segment == ".." && kept+omitted == 0:
		case segment == ".." && omitted > 0:
			omitted--
		case segment == "..":
			b, kept = b[:bytes.LastIndexByte(b[:len(b)-1], '/')+1], kept-1
		case omitted > 0 || kept == MaxSegments || len(b)-len(dst)+len(segment) > MaxPath || strings.IndexByte(segment, 0) >= 0:
			omitted++
		default:
			b, kept = append(append(b, segment...), '/'), kept+1
		}
	}
	return b, omitted == 0
}
