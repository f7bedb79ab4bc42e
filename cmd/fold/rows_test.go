package main

import (
	"testing"

	"google.golang.org/protobuf/proto"

	foldtestv1 "github.com/typedfold/fold/internal/foldtest/gen/foldtest/v1"
	indexedv1 "github.com/typedfold/fold/internal/foldtest/gen/indexed/v1"
	"github.com/typedfold/fold/internal/rowcodec"
)

func TestRowsPreferTheStoresOwnTable(t *testing.T) {
	table := func(m proto.Message) []*rowcodec.Table {
		c, err := rowcodec.Compile(m.ProtoReflect().Type())
		if err != nil {
			t.Fatal(err)
		}
		return []*rowcodec.Table{c}
	}
	route, foreign := table(&foldtestv1.Route{}), table(&indexedv1.RouteOne{})
	for _, key := range []string{"route.t.a", "route.t./zz"} { // the second is not validly escaped
		if got := (codecs{own: route, others: foreign}).find(key); got != route[0] {
			t.Errorf("%s is decoded by %v", key, got)
		}
		if got := (codecs{own: table(&foldtestv1.Settings{}), others: foreign}).find(key); got != foreign[0] {
			t.Errorf("without an own table, %s is decoded by %v", key, got)
		}
	}
}
