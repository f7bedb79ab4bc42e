package router

import (
	"net/url"
	"regexp"
	"strings"

	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
)

var (
	// parentSegment matches a segment "..". Some servers also end a segment at a backslash or a semicolon.
	parentSegment = regexp.MustCompile(`[/\\]\.\.($|[/\\;])`)
	// parameters matches what some servers cut from a segment.
	parameters = regexp.MustCompile(`;[^/]*`)
	// notInURL matches a character that the path of a URL can't have.
	notInURL = regexp.MustCompile(`[^-\w.~!$&'()*+,;=:@\[\]%/]`)
)

// rule returns the rule for a request, or nil. An origin gets the path as it was sent, and may or may not clean it.
// ambiguous is true if that could take the request to another rule, or out of the path of an origin's URL.
func (r *Router) rule(host string, u *url.URL) (rule *tunnelsv1.Rule, ambiguous bool) {
	if strings.Contains(u.Path, "..") && parentSegment.MatchString(u.Path) {
		return nil, true
	}
	if r.policy == nil {
		return nil, false
	}
	rule, _ = r.policy.Tables.Rule.PeekByURL(host, u.Path)
	hasOtherRule := func(path string) bool {
		other, _ := r.policy.Tables.Rule.PeekByURL(host, path)
		return other.GetHost() != rule.GetHost() || other.GetPath() != rule.GetPath()
	}
	if prefix, whole := plainPrefix(sentPath(u)); !whole && hasOtherRule(prefix+"*") { // no rule has a segment "*"
		return rule, true
	}
	leadsElsewhere := func(path string) bool {
		loose := looseReading(path)
		return loose != u.Path && hasOtherRule(loose)
	}
	if strings.Contains(u.RawPath, ";") { // some servers cut the parameters before they decode an escaped slash in them
		cutFirst, _ := url.PathUnescape(parameters.ReplaceAllString(sentPath(u), ""))
		if leadsElsewhere(cutFirst) {
			return rule, true
		}
	}
	return rule, leadsElsewhere(u.Path)
}

// looseReading returns a path as some servers read it: a backslash is a slash, and parameters and a last segment "." don't count.
func looseReading(path string) string {
	path = strings.ReplaceAll(path, `\`, "/")
	if strings.Contains(path, ";") {
		path = parameters.ReplaceAllString(path, "")
	}
	if strings.HasSuffix(path, "/.") {
		return strings.TrimSuffix(path, ".")
	}
	return path
}

// plainPrefix decodes a path up to the first segment on which servers disagree: an empty one, ".", or one with an escaped slash.
// If there is none, it only reports that the whole path is plain.
func plainPrefix(escaped string) (prefix string, whole bool) {
	for rest := strings.TrimPrefix(escaped, "/"); rest != ""; {
		segment, after, _ := strings.Cut(rest, "/")
		segment, _ = url.PathUnescape(segment) // net/http has refused invalid escapes
		if segment == "" || segment == "." || strings.Contains(segment, "/") {
			prefix, _ = url.PathUnescape(strings.TrimSuffix(escaped, rest))
			return prefix, false
		}
		rest = after
	}
	return "", true
}

// sentPath returns the path with the client's escapes. EscapedPath alone drops them all if the path has a character such as "|".
func sentPath(u *url.URL) string {
	if u.RawPath == "" {
		return u.EscapedPath()
	}
	return notInURL.ReplaceAllStringFunc(u.RawPath, url.PathEscape)
}
