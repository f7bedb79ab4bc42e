package kv

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfFenceRecord(t *testing.T) {
	testkit.Released(t, "a fence key", FenceKey(63), "_fold.fence.63")
	testkit.Released(t, "a check key", CheckKey(10), "_fold.check.10")

	const want = `{"format":1,"token":"gen-42","keys":64}`
	testkit.Released(t, "a bucket's fence record", testkit.Value(FenceValue("gen-42")), want)

	stored := Entry{Op: OpPut, Value: []byte(want), Version: Revision(7)}
	if got, err := ReadFenceRecord("b", &stored); err != nil || got.Token != "gen-42" || got.Revision != 7 {
		t.Errorf("read %+v, %v; want the token gen-42 at revision 7", got, err)
	}
}
