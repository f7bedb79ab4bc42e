package journal

import (
	"slices"
	"testing"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

func TestAuthorsSurviveTheErasureOfOtherEntries(t *testing.T) {
	var b body
	for i, author := range []string{"ann", "ann", "", "ci", "ci"} {
		b.add(&Entry{Key: "a", Op: kv.OpPut, At: protocol.Moment{Revision: uint64(i + 1)}, Author: author})
	}
	data := appendRecord(appendRecord(nil, new(state), []byte("{}")), new(state), b.bytes)
	data = without(data, records(data), func(e *Entry) bool { return e.At.Revision == 1 || e.At.Revision == 4 })
	var got []string
	for e := range records(data)[1].entries() {
		got = append(got, e.Author)
	}
	if want := []string{"ann", "", "ci"}; !slices.Equal(got, want) {
		t.Errorf("the authors are %q, want %q", got, want)
	}
}

// Earlier versions read an author as an entry. These are the tests that they apply to each one.
func TestEarlierVersionsPassOverAnAuthor(t *testing.T) {
	label := &Entry{Key: authorPrefix + "ann"}
	for _, since := range []protocol.Point{{}, {UnixNano: 1}} {
		if since.Before(label.At) {
			t.Errorf("the history since %+v has the author as a change", since)
		}
	}
	if label.erases() || label.Unmarked() || (&purges{keys: map[string]uint64{"a": 9}}).erased(label) {
		t.Error("the author counts as a removal, or is erased")
	}
}
