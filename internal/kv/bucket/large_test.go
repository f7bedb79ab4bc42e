package bucket_test

import (
	"testing"

	"github.com/typedfold/fold/internal/kv/bucket"
)

func TestLargeKeysSurviveInTheirRecord(t *testing.T) {
	var before, after bucket.LargeKeys
	after.Merge("damaged")
	if after.MayHave("") {
		t.Fatalf("a damaged record gave the set %q, want an empty one", after.Record())
	}
	before.Add("a")
	after.Add("b")
	after.Merge(before.Record())
	for key, want := range map[string]bool{"a": true, "b": true, "c": false, "": true} {
		if got := after.MayHave(key); got != want {
			t.Errorf("MayHave(%q) = %v, want %v", key, got, want)
		}
	}
}
