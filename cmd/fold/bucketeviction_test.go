package main

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestEndingEvictionNeedsYes(t *testing.T) {
	t.Parallel()
	d := newDesk(t, natstest.New(t).URL())
	const byAge, bySize = " --max-age 1h", " --max-bytes 1MB --discard old"

	for name, c := range map[string]struct {
		limits, change string
		puts           int
		asks           bool
	}{
		"age":      {byAge, "--max-age 0", 2, true},
		"ttls":     {byAge + " --ttls --batches=false", "--max-age 0", 2, true},
		"discard":  {bySize, "--discard new", 2, true},
		"size":     {bySize, "--max-bytes 0", 2, true},
		"both":     {byAge + bySize, "--max-age 0 --discard new", 2, true},
		"swapped":  {byAge, "--max-age 0" + bySize, 2, true},
		"one-left": {byAge + bySize, "--max-age 0", 2, false},
		"larger":   {bySize, "--max-bytes 2MB", 2, false},
		"complete": {byAge, "--max-age 0", 1, false},
		"refusing": {" --max-bytes 1MB", "--max-bytes 0", 2, false},
	} {
		d.expect(0, "create "+name+" --with none"+c.limits)
		for range c.puts {
			d.put(name, "a", 1)
		}

		fix := "check " + name + " --fix " + c.change
		if !c.asks {
			d.expect(0, fix, "fixed:")
			continue
		}
		d.expect(1, fix, "only its nodes keep", "--yes")
		d.expect(0, fix+" --yes", "to put them back, use `fold restore-bucket DIR --keep-later")
	}
}

func TestBucketAdvisesOnTTLsAndARaisedMaxAge(t *testing.T) {
	t.Parallel()
	d := newDesk(t, natstest.New(t).URL())

	d.expect(0, "create edge --with none --ttls --max-age 1h", "ON_AGE_OUT_DROP")
	d.expect(1, "check edge --max-age 2h", "export again")
	d.expect(0, "check edge --fix --max-age 2h", "export again")
}

func TestBucketAdvisesAMaximumValueSize(t *testing.T) {
	t.Parallel()
	d := newDesk(t, natstest.New(t).URL())
	const advice = "--max-value-size"

	d.expect(0, "create edge --with none --max-bytes 10MiB --discard old")
	d.expect(0, "check edge", "more than 8 keys", advice)
	d.expect(0, "check edge --fix --max-value-size 16KiB", "fixed:")

	d.expect(0, "create keeps --with none --max-bytes 10MiB")
	for _, name := range []string{"edge", "keeps"} {
		if out := d.expect(0, "check "+name); strings.Contains(out, advice) {
			t.Errorf("bucket %s got the advice, want none:\n%s", name, out)
		}
	}
}
