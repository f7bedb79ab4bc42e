package restore

import "testing"

func TestSeemsWrittenBack(t *testing.T) {
	for name, c := range map[string]struct {
		tally Tally
		want  bool
	}{
		"a re-created bucket": {Tally{Same: 90, Rewritten: 90, Add: Keys{Count: 10}, Later: make([]string, 95)}, true},
		"a restored bucket":   {Tally{Same: 100, Rewritten: 20, Later: make([]string, 10)}, true},
		"a few writes":        {Tally{Same: 3, Rewritten: 3, Add: Keys{Count: 96}, Later: make([]string, 1)}, false},
		"busy writers":        {Tally{Same: 100, Rewritten: 20, Later: make([]string, 50)}, false},
	} {
		if got := c.tally.SeemsWrittenBack(true); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}

	agents := Tally{Same: 6, Rewritten: 6, Add: Keys{Count: 1000}, Later: make([]string, 1)}
	if agents.SeemsWrittenBack(false) {
		t.Error("six repeated rows in a re-created bucket count as a restore, want them taken for writers'")
	}
}
