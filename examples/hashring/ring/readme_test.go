package ring

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"
)

// Clients in other languages are tested against the table in the READMEs, so its values must never change.
func TestReadmesHaveTheScores(t *testing.T) {
	r := New(Member{ID: "o1", Weight: 1}, Member{ID: "o2", Weight: 1}, Member{ID: "o3", Weight: 2})

	var table strings.Builder
	for _, key := range []string{"some/path.jpg", "index.html", "café menu"} {
		hash := xxhash.Sum64String(key)
		fmt.Fprintf(&table, "| `%s` | `%016x` |", key, hash)
		for _, m := range r.Members() {
			fmt.Fprintf(&table, " %.6f |", m.score(hash))
		}

		var order []string
		for _, m := range r.Order(key) {
			order = append(order, m.ID)
		}
		fmt.Fprintf(&table, " %s |\n", strings.Join(order, ", "))
	}

	text, err := os.ReadFile("../COPY.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(text), table.String()) {
		t.Errorf("COPY.md lacks the rows that the ring computes:\n%s", &table)
	}
}
