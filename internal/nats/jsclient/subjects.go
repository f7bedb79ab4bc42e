package jsclient

import (
	"regexp"
	"strings"
)

const (
	StreamPrefix  = "KV_"
	SubjectPrefix = "$KV."
)

var BucketName = regexp.MustCompile(`^[a-zA-Z0-9_-]+$`)

// SplitSubject cuts a subject after $KV.<bucket>. Both parts are empty if it does not begin that way.
func SplitSubject(subject string) (prefix, keys string) {
	rest, isKV := strings.CutPrefix(subject, SubjectPrefix)
	name, keys, ok := strings.Cut(rest, ".")
	if !isKV || !ok || !BucketName.MatchString(name) {
		return "", ""
	}
	return SubjectPrefix + name + ".", keys
}
