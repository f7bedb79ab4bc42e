package fold_test

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	ix "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1/indexedv1fold"
	fold "github.com/typedfold/fold/runtime"
)

// TestLongIndexedValues: an indexed value may be as long as a message allows. Its row is found by it and distinguished from
// others with the same prefix. It does not stop the fold or leave an entry behind.
func TestLongIndexedValues(t *testing.T) {
	testkit.Long(t)
	eachBackend(t, func(t *testing.T, b backend) {
		log, dir := newLog(), t.TempDir()
		long := strings.Repeat("é\x00", 1<<15)
		others := []string{"", long[:len(long)-1], long[:4095], long[:399], "a"}
		setTagged := func(id uint32, kind string, tags ...string) {
			set(t, log, ix.TaggedKey{ID: id}.String(), &indexedv1.Tagged{Id: id, Kind: kind, Tags: tags})
		}
		setTagged(1, long, append(others, long)...)
		setTagged(2, "a", others...)
		setTagged(3, long[:len(long)-1], long)
		tb := mustStartIndexed(t, log, openStore(t, b, dir), fold.Options{})
		tb.caughtUp(t, log)
		tb.mustCheck(t)
		setTagged(3, long, long)
		setTagged(1, "a", others...)
		tb.caughtUp(t, log)
		tb.mustCheck(t)
		if n, err := tb.tagged.CountByTag(testkit.Context(t), long, long); n != 1 || err != nil {
			t.Errorf("%d rows with the long tag: %v", n, err)
		}
		if err := tb.f.Close(); err != nil {
			t.Fatal(err)
		}
	})
}
