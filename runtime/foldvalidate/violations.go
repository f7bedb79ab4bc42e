package foldvalidate

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate"
	"buf.build/go/protovalidate"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/secret"
)

// Size limits of an Error, since each element of a long list can be a violation.
const (
	maxViolations = 16
	maxText       = 512 // bytes, of one text or path
)

// Error lists the rules that a message violates.
type Error struct {
	// Violations are the first 16, in the order of the schema.
	Violations []Violation
	// More is the number of omitted violations.
	More int
}

// Violation is one broken rule.
type Violation struct {
	// Field is the path of the field, such as spec.ports[2]; "" for a rule of the whole message.
	Field string
	// Rule is the rule's identifier, such as string.min_len.
	Rule string
	// Text is the rule's message; for a field that is marked debug_redact, the rule's identifier only.
	Text string
}

func (e *Error) Error() string {
	if len(e.Violations) == 1 && e.More == 0 {
		return e.Violations[0].Text // the rejection names the field
	}
	var b strings.Builder
	for i, v := range e.Violations {
		if i > 0 {
			b.WriteString("; ")
		}
		if v.Field != "" {
			b.WriteString(v.Field + ": ")
		}
		b.WriteString(v.Text)
	}
	if e.More > 0 {
		fmt.Fprintf(&b, "; and %d more", e.More)
	}
	return b.String()
}

func (e *Error) add(md protoreflect.MessageDescriptor, all []*protovalidate.Violation) {
	for _, v := range all[:min(len(all), maxViolations)] {
		path, hidden := pathOf(md, v.Proto.GetField())
		out := Violation{Field: clip(path, maxText), Rule: v.Proto.GetRuleId()}
		if text := v.Proto.GetMessage(); text != "" && !hidden {
			out.Text = clip(text, maxText)
		} else {
			out.Text = "breaks rule " + out.Rule
		}
		e.Violations = append(e.Violations, out)
	}
	e.More = len(all) - len(e.Violations)
}

// pathOf formats a field path. hidden is true if a field on or below the path is redacted, so that
// the rule's message must not be shown. Keys of redacted maps are omitted.
func pathOf(md protoreflect.MessageDescriptor, path *validate.FieldPath) (text string, hidden bool) {
	var b strings.Builder
	at := md
	for i, element := range path.GetElements() {
		if i > 0 {
			b.WriteByte('.')
		}
		b.WriteString(element.GetFieldName())
		var fd protoreflect.FieldDescriptor
		if at != nil {
			fd = at.Fields().ByNumber(protoreflect.FieldNumber(element.GetFieldNumber()))
		}
		// Treat unknown fields, such as extensions, as redacted.
		hidden = hidden || fd == nil || secret.Marked(fd)
		if !hidden || element.WhichSubscript() == validate.FieldPathElement_Index_case {
			b.WriteString(subscript(element))
		}
		at = nil
		if fd != nil {
			at = messageOf(fd)
		}
	}
	return b.String(), hidden || at != nil && secret.Has(at)
}

func messageOf(fd protoreflect.FieldDescriptor) protoreflect.MessageDescriptor {
	if fd.IsMap() {
		return fd.MapValue().Message()
	}
	return fd.Message()
}

func subscript(e *validate.FieldPathElement) string {
	switch e.WhichSubscript() {
	case validate.FieldPathElement_Index_case:
		return fmt.Sprintf("[%d]", e.GetIndex())
	case validate.FieldPathElement_BoolKey_case:
		return fmt.Sprintf("[%t]", e.GetBoolKey())
	case validate.FieldPathElement_IntKey_case:
		return fmt.Sprintf("[%d]", e.GetIntKey())
	case validate.FieldPathElement_UintKey_case:
		return fmt.Sprintf("[%d]", e.GetUintKey())
	case validate.FieldPathElement_StringKey_case:
		return fmt.Sprintf("[%q]", e.GetStringKey())
	}
	return ""
}

// clip truncates s to n bytes at a character boundary, and marks the cut with an ellipsis.
func clip(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n] + "…"
}
