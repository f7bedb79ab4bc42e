package runtime

import (
	"errors"
	"fmt"
	"reflect"
	"runtime/debug"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/runtime/kv"
)

// Validator checks the values of tables that have validate: true. Package foldvalidate implements it with protovalidate.
//
// Validate returns nil for a valid value. Any error rejects the value with code VALIDATION; a *Rejection also supplies
// Field and Err. A panic rejects the value with a *PanicError.
//
// The value is decoded and, under BIND_FILL, filled from its key. Validate is called concurrently, and must not change or
// retain the value. It should depend on the value alone: each node validates for itself, and nodes whose validators
// disagree serve different rows.
type Validator interface {
	Validate(proto.Message) error
}

// Preparer is a Validator that can compile a message's rules in advance. Register calls Prepare with an empty message, and
// fails if it returns an error.
type Preparer interface {
	Prepare(proto.Message) error
}

// ValidatorOption is both a TableOption and a WriterOption.
type ValidatorOption struct{ v Validator }

// WithValidator sets the validator of a table or a writer. It overrides Options.Validator, and has no effect unless the
// table has validate: true.
func WithValidator(v Validator) ValidatorOption { return ValidatorOption{v: v} }

func (o ValidatorOption) applyTable(t *tableOptions)   { t.validator = o.v }
func (o ValidatorOption) applyWriter(w *writerOptions) { w.validator = o.v }

// ErrNoValidator means that a table has validate: true, but no validator was given.
var ErrNoValidator = errors.New("no validator")

// NoValidatorError reports a table or writer that needs a validator and has none. It matches ErrNoValidator.
// Set Config.Validator for a table that has validate: true.
type NoValidatorError struct {
	Table string
	hint  string
}

func (e *NoValidatorError) Error() string {
	return fmt.Sprintf("table %s has validate: true, but no validator was given", e.Table)
}

func (e *NoValidatorError) Is(target error) bool { return target == ErrNoValidator }

// Hint returns advice for the operator.
func (e *NoValidatorError) Hint() string { return e.hint }

// The hints of NoValidatorError.
const (
	hintTableValidator = "set Config.Validator (Options.Validator without fold.Open), or register the table with WithValidator; " +
		"package foldvalidate has one for protovalidate"
	hintWriterValidator = "create the writer with WithValidator; package foldvalidate has one for protovalidate"
)

// PanicError is a validator's panic.
type PanicError struct {
	Value any
	Stack []byte
}

func (e *PanicError) Error() string { return fmt.Sprintf("validator panicked: %v", e.Value) }

// isNil reports whether v is nil, or an interface that holds a nil pointer.
func isNil(v Validator) bool {
	if v == nil {
		return true
	}
	r := reflect.ValueOf(v)
	return r.Kind() == reflect.Pointer && r.IsNil()
}

// validating returns a copy of c that validates with v, or c itself if the table does not validate.
func (c *codec) validating(v Validator, hint string) (*codec, error) {
	if !c.Schema.Validate {
		return c, nil
	}
	if isNil(v) {
		return nil, &NoValidatorError{Table: c.Name, hint: hint}
	}
	own := *c
	own.validator = v
	return &own, nil
}

// prepare calls the validator's Prepare, if it has one.
func (c *codec) prepare() error {
	p, ok := c.validator.(Preparer)
	if !ok {
		return nil
	}
	return guarded(func() error { return p.Prepare(c.New()) })
}

// validate returns the validator's rejection of m, or nil.
func (c *codec) validate(u *kv.Update, m proto.Message) *Rejection {
	if c.validator == nil {
		return nil
	}
	err := guarded(func() error { return c.validator.Validate(m) })
	if rej, ok := err.(*Rejection); err == nil || ok && rej == nil { // a nil *Rejection is no error
		return nil
	}
	rej := c.reject(u, Validation, err)
	rej.Code, rej.Err = Validation, secret.Scrub(rej.Err, m)
	return rej
}

// guarded turns a panic of a validator into an error.
func guarded(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = &PanicError{Value: p, Stack: debug.Stack()}
		}
	}()
	return f()
}
