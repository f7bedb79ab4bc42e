package schema

import "testing"

func TestAddingAStatusChangesNoRecord(t *testing.T) {
	compile := func(option string) *Table {
		return compileTables(t, `message T { option (fold.v1.table) = {key: "t.{id}"}; string id = 1; Inner inner = 2; repeated T copies = 3; }
message Inner { string state = 1 `+option+`; }`)["T"]
	}
	was, is := compile(""), compile("[(fold.v1.field).status = true]")
	if len(was.Status) != 0 || len(is.Status) != 1 || len(is.Status[0]) != 2 {
		t.Errorf("the status was %v, and is %v", was.Status, is.Status)
	}
	if was.Record()+was.FieldRecord() != is.Record()+is.FieldRecord() {
		t.Error("the option changes what a store records")
	}
}
