package foldgen_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestChecksOfProjectedTables(t *testing.T) {
	table := func(name, options string) string {
		return fmt.Sprintf(`message %s { option (fold.v1.table) = {from: "ledger" key: "account.{id}" %s}; uint32 id = 1; }`, name, options)
	}
	first := protoFile("example.com/a", `message Entry { option (fold.v1.stream) = {name: "ledger"}; }`+table("A", ""))
	for second, want := range map[string]string{
		table("B", ""):                            "",
		table("B", "") + table("C", ""):           "is also that of table",
		table("B", "no_journal: true"):            "has both no_journal and from",
		table("B", "on_age_out: ON_AGE_OUT_DROP"): "has both on_age_out and from",
	} {
		req := mustCompile(t, sources{"a.proto": first, "b.proto": protoFile("example.com/b", `import "a.proto";`+second)})
		if _, refusal := generate(with(req, "", "a.proto", "b.proto")); !strings.Contains(refusal, want) || want == "" && refusal != "" {
			t.Errorf("%s: got %q, want %q", second, refusal, want)
		}
	}
}
