package bucket_test

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfLargeKeys(t *testing.T) {
	// The record has 8,192 bits, and the XXH64 of a key selects one.
	want := strings.Repeat("\x00", 426) + "\x40" + strings.Repeat("\x00", 597)

	var written, read bucket.LargeKeys
	written.Add("a.b")
	testkit.Released(t, "the large keys", written.Record(), want)

	read.Merge(want)
	if !read.MayHave("a.b") {
		t.Error("the released record lacks a.b, want it to have that key")
	}
}
