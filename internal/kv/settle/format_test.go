package settle

import (
	"fmt"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// A node sends pages of receipts to the processes that wait for it.
func TestFormatOfReceipts(t *testing.T) {
	testkit.Released(t, "the number of revisions on a page", fmt.Sprint(PageRevisions), "4096")

	const want = "\x24\x01"
	receipts := []Receipt{NotReceived, UserWrite, Bookkeeping, NotReceived, UserWrite}
	page := make(Page, len(want))
	for i, receipt := range receipts {
		revision := uint64(4096 + i)
		page.set(revision, receipt)
		if got := Page(want).At(revision); got != receipt {
			t.Errorf("revision %d: read %d, want %d", revision, got, receipt)
		}
	}
	testkit.Released(t, "a page of receipts", page, want)
}
