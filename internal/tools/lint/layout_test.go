package lint

import (
	"path"
	"regexp"
	"slices"
	"testing"
)

func TestOnlyLayoutHandlesRejectedKeys(t *testing.T) {
	allowed := []string{
		"runtime/reader.go", "internal/row/rowcodec/row.go", // they read a row without copying it
		"internal/fold/projection/seed.go", // it copies whole spaces
	}
	spaces := regexp.MustCompile(`\.Space(Accepted|Rejected|Withheld)\b`)
	for at, p := range packages(t) {
		if at == "internal/store/layout" || under(at, testKits...) {
			continue
		}
		for _, name := range p.GoFiles {
			if file := path.Join(at, name); !slices.Contains(allowed, file) && spaces.MatchString(read(t, file)) {
				t.Errorf("%s names a space of rejected keys; use the functions in internal/store/layout/key.go", file)
			}
		}
	}
}

func TestOnlyLayoutReadsFacts(t *testing.T) {
	reads := regexp.MustCompile(`store\.(LogOf|PendingAuditOf)\(|store\.Meta\(.*Meta(Bucket|Scope|Log|PendingAudit|Mirror|Unmarked|Loading|Settled|Transient)\b`)
	for at, p := range packages(t) {
		if at == "internal/store/layout" || !isProduct(at) {
			continue
		}
		for _, name := range p.GoFiles {
			if file := path.Join(at, name); reads.MatchString(read(t, file)) {
				t.Errorf("%s reads a fact of a store itself; use internal/store/layout/facts.go", file)
			}
		}
	}
}
