package rowcodec

import (
	"errors"
	"strings"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/schema"
)

// A parent is the leading segments of a tail, such as users/ann in users/ann/tokens/1.

// ParentSeparator returns what follows a parent in the values of v, or "" if they have no parents.
func ParentSeparator(v *schema.Var) string {
	switch {
	case !v.Tail:
		return ""
	case v.Spelling == schema.MatchHost: // its parent is at its end, so no prefix selects a domain's hosts
		return ""
	case v.Enc != keyenc.EncVerbatim:
		return "/"
	case v.Spelling == schema.MatchPath: // its key is not split at its slashes
		return ""
	}
	return "."
}

// CheckParent returns an error for a parent that is empty or malformed. The tail's encoder checks the rest.
//
// A parent is never cleaned up. With an empty id, "users/"+id would become "users", and select the rows of all users.
func CheckParent(kind schema.Match, parent, separator string) error {
	switch {
	case parent == "":
		return errors.New("the parent is empty")
	case separator == "." && strings.Contains(parent, "/"): // users/ann would miss users/ann/tokens/1 without a word
		return errors.New("the parent has a slash, but a verbatim tail is split at dots; " +
			"only a tail with ENCODING_ESC is split at slashes")
	case strings.HasSuffix(parent, "/"):
		return errors.New("the parent ends in a slash; remove it, or add the missing segment")
	case kind == schema.MatchPath && strings.Contains(parent, "//"):
		return errors.New("the parent has two slashes in a row; remove one, or add the missing segment")
	}
	_, err := spell(kind, parent)
	return err
}
