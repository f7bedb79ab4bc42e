package fold_test

import (
	"testing"

	cd "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	fold "github.com/typedfold/fold/runtime"
)

func TestUnknownEnumNamesAreCounted(t *testing.T) {
	log := newLog()
	log.Set("anybinary.a", `{"id":"a","rich":{"mode":"BANNED","modes":["GONE"]}}`)
	log.Set("anybinary.b", `{"id":"b","rich":{"children":{"1":{"modes":["MODE_ON","GONE"]}}}}`)
	log.Set("anybinary.c", `{"id":"c","rich":{"mode":9,"theirs":"BANNED"}}`)
	log.Set("anybinary.d", `{"id":"other","rich":{"mode":"BANNED"}}`)
	for _, opts := range [][]fold.TableOption{nil, {fold.Resident()}} {
		f := startCodec(t, log, cd.AnyBinaryDesc, fold.Options{}, opts...)
		f.row(t, cd.AnyBinaryKey{ID: "a"}) // reads don't count
		if err := f.f.Close(); err != nil {
			t.Fatal(err)
		}
		if s := f.f.Status().Tables[0]; s.UnknownEnumNames != 2 || s.Rejections != 1 {
			t.Errorf("%+v", s)
		}
	}
}
