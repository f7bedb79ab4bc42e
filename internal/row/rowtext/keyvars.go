package rowtext

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/schema"
)

// mustBeGiven reports whether a row must spell out a key field. A string is more often forgotten than empty.
func mustBeGiven(v *schema.Var) bool {
	return len(v.Path) == 1 && v.Field().Kind() == protoreflect.StringKind
}

// findVar returns the member of a row that holds a key variable, or nil.
func findVar(n *node, v *schema.Var) *node {
	if direct := n.member(v.Name); direct != nil || v.KeyOnly() {
		return direct
	}
	for _, fd := range v.Path {
		if n = n.memberOf(fd); n == nil {
			break
		}
	}
	return n
}

func (n *node) memberOf(fd protoreflect.FieldDescriptor) *node {
	if m := n.member(fd.TextName()); m != nil {
		return m
	}
	return n.member(fd.JSONName())
}

// isInsideScalar reports whether a row gives a key field as part of a single value, such as the seconds of a time.
func isInsideScalar(n *node, v *schema.Var) bool {
	for _, fd := range v.Path {
		if n = n.memberOf(fd); n == nil {
			return false
		}
		if n.scalar() {
			return true
		}
	}
	return false
}
