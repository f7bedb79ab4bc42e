package main

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/rowcodec"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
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
