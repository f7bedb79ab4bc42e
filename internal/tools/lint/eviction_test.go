package lint

import (
	"regexp"
	"strings"
	"testing"
)

// evictionFlag matches a read of one of the flags of kv.Retention, or a call of a function that judges them.
var evictionFlag = regexp.MustCompile(`\.Evicts(CurrentValues|Inside|ByLimit)\b|Retention(\(\w*\))?\.AgeLimit\b|` +
	`Retention\.Protocol\(|protocol\.(HasEvicted|ListingTruth|LiveGapIsExpiry|PinnedGap|GapHoldsNoEviction)\(`)

// readsEvictionFlags lists what may: their owner, the code that sets them, and examples, which can't import the owner.
var readsEvictionFlags = []string{
	"internal/kv/eviction", "runtime/kv", "internal/nats/kvstream/retention.go", "internal/proof", "examples",
	"internal/testkit/kvconform",
}

func TestEvictionHasOneOwner(t *testing.T) {
	allowedReads := 0
	for _, file := range repoFiles(t) {
		if !isSource(file) {
			continue
		}
		for i, line := range strings.Split(read(t, file), "\n") {
			code, _, _ := strings.Cut(line, "//")
			switch flag := evictionFlag.FindString(code); {
			case flag == "":
			case under(file, readsEvictionFlags...):
				allowedReads++
			default:
				t.Errorf("%s:%d reads %s; ask eviction.Of instead", file, i+1, flag)
			}
		}
	}
	if allowedReads == 0 {
		t.Error("no read of a flag was found")
	}
}
