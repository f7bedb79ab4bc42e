package foldvalidate

import (
	"errors"
	"fmt"

	"buf.build/go/protovalidate"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/runtime"
)

// Validator implements runtime.Validator with protovalidate. It is safe for concurrent use. Share one
// among all tables and writers to save the memory of compiled rules.
//
// Its errors never contain the value of a field marked debug_redact, or of a field nested in one.
type Validator struct {
	v protovalidate.Validator
}

// HasOnlySchemaRules reports whether validator is v itself, and not a type that embeds v and may add rules in Go. A
// fold calls it to learn whether its schema tells it of every change of the rules.
func (v *Validator) HasOnlySchemaRules(validator any) bool { return validator == v }

// New returns a Validator with the rules of the messages and their nested messages precompiled.
// That takes tens of milliseconds, which the first value would otherwise pay. It returns an error
// if a rule does not compile.
func New(messages ...proto.Message) (*Validator, error) {
	v, err := protovalidate.New(protovalidate.WithMessages(messages...))
	if err != nil {
		return nil, fmt.Errorf("make validator: %w", err)
	}
	return Wrap(v, messages...)
}

// Wrap is like New, but uses an existing validator. If its rules depend on the time, or it resolves
// extensions differently across nodes, the nodes may serve different rows.
func Wrap(v protovalidate.Validator, messages ...proto.Message) (*Validator, error) {
	if v == nil {
		return nil, errors.New("make validator: nil")
	}
	own := &Validator{v: v}
	for _, m := range messages {
		if err := own.Prepare(m); err != nil {
			return nil, fmt.Errorf("make validator: %w", err)
		}
	}
	return own, nil
}

// Prepare compiles the rules of m and its nested messages. A fold calls it when a table is
// registered, so that a broken rule fails the registration instead of rejecting every value.
func (v *Validator) Prepare(m proto.Message) error {
	return v.prepare(m.ProtoReflect().Descriptor(), map[protoreflect.FullName]bool{})
}

func (v *Validator) prepare(md protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) error {
	if seen[md.FullName()] {
		return nil
	}
	seen[md.FullName()] = true
	// Validating an empty message compiles all rules of its type and fields.
	if err := v.v.Validate(dynamicpb.NewMessage(md)); errors.As(err, new(*protovalidate.CompilationError)) {
		return fmt.Errorf("rules of %s: %w", md.FullName(), err)
	}
	fields := md.Fields()
	for i := range fields.Len() {
		if inner := fields.Get(i).Message(); inner != nil {
			if err := v.prepare(inner, seen); err != nil {
				return err
			}
		}
	}
	return nil
}

// Validate checks m. The error is a *fold.Rejection with code VALIDATION and the path of the first
// invalid field, wrapping an *Error.
func (v *Validator) Validate(m proto.Message) error {
	err := v.v.Validate(m)
	if err == nil {
		return nil
	}
	md := m.ProtoReflect().Descriptor()
	out := &Error{}
	var broken *protovalidate.ValidationError
	switch {
	case errors.As(err, &broken):
		out.add(md, broken.Violations)
	case secret.Has(md): // an evaluation error may quote the value
		out.Violations = []Violation{{Text: "a rule could not be evaluated"}}
	default:
		out.Violations = []Violation{{Text: clip(err.Error(), maxText)}}
	}
	rej := &runtime.Rejection{Code: runtime.Validation, Err: out}
	if len(out.Violations) > 0 {
		rej.Field = out.Violations[0].Field
	}
	return rej
}
