package foldtest

import (
	"context"
	"errors"
	"reflect"
	"testing"

	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// A missing method would make a Process take other paths than a node of Open.
func TestEachRequestNeedsTheLink(t *testing.T) {
	b := &linkedBucket{log: kvtest.NewLog(kvtest.Options{}), link: newLink()}
	b.link.kill()
	for m := range reflect.TypeOf(b.log).Methods() {
		if m.Type.NumIn() < 2 || m.Type.In(1) != reflect.TypeFor[context.Context]() {
			continue
		}
		linked := reflect.ValueOf(b).MethodByName(m.Name)
		if !linked.IsValid() {
			t.Errorf("linkedBucket lacks %s", m.Name)
			continue
		}
		args := []reflect.Value{reflect.ValueOf(t.Context())}
		for i := 2; i < m.Type.NumIn(); i++ {
			args = append(args, reflect.Zero(m.Type.In(i)))
		}
		results := linked.Call(args)
		last := results[len(results)-1]
		if last.Kind() == reflect.Func {
			for _, err := range last.Seq2() {
				last = err
			}
		}
		if err, _ := last.Interface().(error); !errors.Is(err, errCutOff) {
			t.Errorf("%s: %v", m.Name, err)
		}
	}
}
