package rowtext

import (
	"fmt"
	"strings"
	"testing"
)

func TestEntriesOfABucketGetTheCommandThatConvertsThem(t *testing.T) {
	const lines = `{"key": "t.a", "value": {"up": true}}` + "\n" + `{"key": "t.b", "value_base64": "e30="}`
	for _, table := range []string{"", "T"} {
		r := newTables(t).reader(func(Row) error { return nil })
		r.Default = table
		r.Read("f", strings.NewReader(lines))
		r.Read("g", strings.NewReader(lines))
		if got := fmt.Sprint(r.Err()); strings.Count(got, notARow) != 2 || strings.Count(got, convertEntries) != 1 {
			t.Errorf("with the table %q, got %s\nwant one mistake for each file, and the command once", table, got)
		}
	}
}
