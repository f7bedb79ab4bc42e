package follower

import "testing"

func TestRowsAreWrittenBack(t *testing.T) {
	for name, c := range map[string]struct {
		rows prefixRows
		want bool
	}{
		"an empty bucket":               {prefixRows{rows: 12}, false},
		"an earlier backup":             {prefixRows{rows: 12, kept: 11}, false},
		"a backup with all rows":        {prefixRows{rows: 12, kept: 12}, true},
		"busy writers":                  {prefixRows{rows: 12, changed: 11}, false},
		"a writer that repeats one row": {prefixRows{rows: 12, repeated: 1}, false},
		"written back":                  {prefixRows{rows: 12, kept: 2, repeated: 8, changed: 2}, true},
		"written back by a newer node":  {prefixRows{rows: 12, repeated: 7, changed: 2}, true},
	} {
		if got := c.rows.isWrittenBack(); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
