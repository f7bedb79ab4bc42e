// Package capability names what a store or a bucket can do beyond its public interface.
//
// store.Store and kv.Bucket are released, so they can't gain methods. A fold finds the rest by type assertions. A wrapper that
// embeds the interface hides all of it, and one that embeds the concrete type hides nothing. [HiddenByStore] and
// [HiddenByBucket] tell a fold what to warn of.
package capability

import (
	"reflect"
	"slices"
)

// A loss is what a fold does differently if a wrapper hides the methods of an interface.
type loss struct {
	of   reflect.Type
	text string
}

// hidden returns the texts of the losses that apply to v: it lacks the interface, and a value that it embeds has it.
func hidden(v any, losses []loss) (texts []string) {
	inner := embedded(reflect.ValueOf(v), maxWrappers)
	for _, l := range losses {
		has := func(t reflect.Type) bool { return t.Implements(l.of) }
		if slices.ContainsFunc(inner, has) && !has(reflect.TypeOf(v)) {
			texts = append(texts, l.text)
		}
	}
	return texts
}

// maxWrappers is how deep embedded looks. Pointers can form a cycle.
const maxWrappers = 8

// embedded returns the types of the values that v embeds, and of those that they embed. It reads no other field, since the
// wrapper may guard that with a lock.
func embedded(v reflect.Value, depth int) (types []reflect.Type) {
	if v = reflect.Indirect(v); v.Kind() != reflect.Struct || depth == 0 {
		return nil
	}
	for i := range v.NumField() {
		if !v.Type().Field(i).Anonymous {
			continue
		}
		field := v.Field(i)
		if field.Kind() == reflect.Interface {
			field = field.Elem()
		}
		if field.IsValid() {
			types = append(append(types, field.Type()), embedded(field, depth-1)...)
		}
	}
	return types
}
