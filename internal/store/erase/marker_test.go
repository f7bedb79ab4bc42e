package erase

import (
	"testing"

	"github.com/typedfold/fold/runtime/kv"
)

func TestFormatOfRangeMarkers(t *testing.T) {
	for r, key := range map[Range]string{
		"route.acme.*":   "route.acme._fold=purged.one",
		"user.*.token.>": "user._fold=purged.one.=token.rest",
		"*.one.=rest":    "_fold=purged.one.=one.==rest",
		">":              "_fold=purged.rest",
	} {
		if got := r.MarkerKey(); got != key || kv.WritableKey(got) != nil {
			t.Errorf("the marker of %q has the key %q (%v), want %q", r, got, kv.WritableKey(got), key)
		}
		if got, ok := RangeOf(&kv.Update{Key: key, Op: kv.OpPurge, Reason: kv.ReasonUser}); got != r || !ok {
			t.Errorf("the purge of %q erases %q (%v), want %q", key, got, ok, r)
		}
		for _, u := range []kv.Update{
			{Key: key, Op: kv.OpDelete, Reason: kv.ReasonUser}, {Key: key, Op: kv.OpPurge, Reason: kv.ReasonPurge},
		} {
			if got, ok := RangeOf(&u); ok {
				t.Errorf("a %v of %q for the reason %v erases %q, want nothing", u.Op, key, u.Reason, got)
			}
		}
	}
}

func TestOtherKeysAreNoRangeMarkers(t *testing.T) {
	for _, key := range []string{
		"route.a.b", "a._fold=purged", "a.x_fold=purged.one", "a._fold=purged.=b", "a._fold=purged.=b.one",
		"a._fold=purged.rest.one", "a._fold=purged.one.b",
	} {
		if got, ok := RangeOfKey(key); ok {
			t.Errorf("%q is the marker of %q, want none", key, got)
		}
	}
}
