package runtime

import (
	"errors"
	"reflect"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/store"
)

func TestFormatOfARejection(t *testing.T) {
	const want = "\x01" + "\x0a" + "\xac\x02" + // format, code, revision
		"\x03Row" + "\x03a.b" + "\x04port" + "\x03why" // table, key, field, reason

	r := &Rejection{Code: Hook, Revision: 300, Table: "Row", Key: "a.b", Field: "port", Err: errors.New("why")}
	testkit.Released(t, "a rejection", testkit.Value(r.AppendBinary(nil)), want)
	if got, err := parseRejection([]byte(want)); err != nil || !reflect.DeepEqual(got, r) {
		t.Errorf("read %+v and %v, want %+v", got, err, r)
	}

	codes := []byte{
		byte(KeyNoPattern), byte(KeySegment), byte(KeyNotCanonical), byte(KeyFieldUnset), byte(KeyTooLong),
		byte(KeyValueMismatch), byte(ValueDecode), byte(ValueTooLarge), byte(Validation), byte(Hook),
	}
	testkit.Released(t, "a rejection's code", codes, "\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a")
	testkit.Released(t, "the mark of scrubbed rejections", store.MetaKey(metaScrubbed), "M.scrubbed")
}
