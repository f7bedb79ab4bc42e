package schema

import (
	"fmt"
	"strings"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/runtime/keyenc"
)

// kindOfType returns the kind and the spelling that a part's type declares.
func kindOfType(typ foldv1.KeyType) (keyenc.Kind, Match) {
	switch typ {
	case foldv1.KeyType_KEY_TYPE_HOST:
		return keyenc.KindString, MatchHost
	case foldv1.KeyType_KEY_TYPE_PATH:
		return keyenc.KindString, MatchPath
	}
	return keyenc.Kind(typ), MatchExact // the numbers are the same
}

// isSpelled reports whether the words of a variable's line declare a host or a path, as in "string HOST ESC".
func isSpelled(words []string) bool {
	return len(words) == 3 && words[0] != keyenc.KindEnum.String() && (Match(words[1]) == MatchHost || Match(words[1]) == MatchPath)
}

// classifySpelling classifies a variable that changes between a plain string and a host or a path. l is Breaking so far.
func (l *LineChange) classifySpelling(was, is []string, bucket string) {
	oldEncoding, newEncoding := was[len(was)-1], is[len(is)-1]
	switch {
	case oldEncoding != newEncoding:
		l.fix = fmt.Sprintf("to keep the keys, give the part %q enc: ENCODING_%s", strings.TrimPrefix(l.Name, lineVar), oldEncoding)
	case strings.HasPrefix(bucket, StreamBucket("")):
		l.Reason = "the projection would compute other rows from the same records"
	case isSpelled(is):
		l.Class, l.Reason = Refold, "keys in the canonical spelling stay as they are, and rows with another spelling are rejected"
	default:
		l.Class, l.Reason = Refold, "keys in every spelling are accepted"
	}
}
