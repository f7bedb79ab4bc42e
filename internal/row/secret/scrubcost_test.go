package secret

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
)

const plainError = "hook of table Item returned on revisions 2714 to 6089: this release has a bug"

func rowsWithSecrets(n int) (rows []proto.Message) {
	for range n {
		rows = append(rows, &lifev1.Item{Padding: strings.Repeat("a secret\n", 100)})
	}
	return rows
}

// The error of a hook is scrubbed with all rows of its call, at each retry.
func TestAPlainErrorNeedsFewRenderings(t *testing.T) {
	rows := rowsWithSecrets(100)
	if perRow := testing.AllocsPerRun(3, func() { ScrubText(plainError, rows...) }) / 100; perRow > 20 {
		t.Errorf("%.0f allocations for each row", perRow)
	}
}

func BenchmarkScrubText(b *testing.B) {
	rows := rowsWithSecrets(1000)
	for b.Loop() {
		ScrubText(plainError, rows...)
	}
}
