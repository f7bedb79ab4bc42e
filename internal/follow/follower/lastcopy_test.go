package follower

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestFirstMissing(t *testing.T) {
	checked := testkit.Value(kv.Prefixes("checked.", "host.a"))
	for name, c := range map[string]struct{ lost, present, restored, want string }{
		"an empty bucket":                {lost: "a.1 a.2", want: "a.1"},
		"an earlier backup":              {lost: "a.3", present: "a.1 a.2", want: "a.3"},
		"a backup with all rows":         {present: "a.1 a.2"},
		"a writer that repeats one row":  {lost: "a.1", present: "a.2", restored: "a.3", want: "a.1"},
		"restored from a newer node":     {lost: "a.1", restored: "a.2 a.3"},
		"only a nested scope restored":   {lost: "eu.b.1", restored: "eu.a.1 eu.a.2", want: "eu.b.1"},
		"a prefix within a token":        {lost: "host.b1", restored: "host.a1 host.a2", want: "host.b1"},
		"stale within the checked scope": {lost: "checked.1 checked.2", present: "checked.3"},
		"unknown to the checked store":   {lost: "checked.1 checked.2", want: "checked.1"},
	} {
		fates := map[string]rowFate{}
		for fate, keys := range map[rowFate]string{rowLost: c.lost, rowPresent: c.present, rowRestored: c.restored} {
			for key := range strings.FieldsSeq(keys) {
				fates[key] = fate
			}
		}

		if got := firstMissing(fates, checked); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
