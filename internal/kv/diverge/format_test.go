package diverge

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestFormatOfTheMirrorFile(t *testing.T) {
	const none = `,{"after":{"Revision":0,"UnixNano":0},"length":0}`
	want := `{"mirror":1,"compared":2,"checked":3,"parted":"why","key":"a.b","remedy":"how",` +
		`"unsure":[{"after":{"Revision":4,"UnixNano":5},"length":6}` + strings.Repeat(none, mostPauses-1) + `]}`
	r := record{
		Mirror: 1, Compared: 2, Checked: 3, Parted: "why", Key: "a.b", Remedy: "how",
		Unsure: unsure{{After: kv.Sample{Revision: 4, UnixNano: 5}, Length: 6}},
	}

	c := &checker{tracker: new(Tracker), record: r}
	c.File = filepath.Join(t.TempDir(), "mirror.json")
	c.publish()
	testkit.Released(t, "mirror.json", testkit.Value(os.ReadFile(c.File)), want)

	var got record
	if err := json.Unmarshal([]byte(want), &got); err != nil || got != r {
		t.Errorf("read %+v and %v, want %+v", got, err, r)
	}
}
