package lint

import (
	"regexp"
	"strings"
	"testing"
)

func TestIndexListsEveryPage(t *testing.T) {
	index := read(t, "docs/README.md")
	for _, file := range documents(t) {
		if !under(file, "docs/guides", "docs/reference", "docs/streams") {
			continue
		}
		if !strings.Contains(index, "]("+strings.TrimPrefix(file, "docs/")+")") {
			t.Errorf("docs/README.md has no link to %s", file)
		}
	}
}

// TestGuidesTeachOneWay keeps the other ways to do a job in the reference and the runbook.
func TestGuidesTeachOneWay(t *testing.T) {
	const runbook = "docs/guides/operating.md"
	otherWays := regexp.MustCompile(`fold wait .*--(since|current|mark)|put-back|restore-bucket|fleet create|OpenSession|Campaign`)
	for _, file := range documents(t) {
		if file == runbook || !under(file, "README.md", tutorial, "docs/guides") {
			continue
		}
		if found := otherWays.FindAllString(read(t, file), -1); found != nil {
			t.Errorf("%s has %q; move that to the reference", file, found)
		}
	}
}
