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
		"internal/projection/seed.go", // it copies whole spaces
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
