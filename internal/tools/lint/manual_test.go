package lint

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestIndexListsEveryPage(t *testing.T) {
	for _, file := range documents(t) {
		if !under(file, "docs/guides", "docs/reference", "docs/streams") {
			continue
		}

		dir := "docs/"
		if under(file, "docs/streams") && file != "docs/streams/README.md" {
			dir = "docs/streams/" // streams have an index of their own
		}
		if !strings.Contains(read(t, dir+"README.md"), "]("+strings.TrimPrefix(file, dir)+")") {
			t.Errorf("%sREADME.md has no link to %s", dir, file)
		}
	}
}

// readingPath lists the pages that a new user reads, in order.
var readingPath = strings.Fields(`README.md docs/start.md docs/guides/schema.md docs/guides/reading.md
	docs/guides/writers.md docs/guides/transactions.md docs/guides/hooks.md docs/guides/sessions.md
	docs/guides/testing.md docs/guides/kubernetes.md`)

// TestReadingPathStaysSmall bounds what a new user reads. Only the overview may name the features that an ordinary
// service does not need.
func TestReadingPathStaysSmall(t *testing.T) {
	const maxWords = 15_000
	special := regexp.MustCompile(`(?i)evict|artifact|permit|fenc(e|ing)|mirror`)
	words := 0
	for _, file := range readingPath {
		text := read(t, file)
		words += len(strings.Fields(text))
		if found := special.FindAllString(link.ReplaceAllString(text, ""), -1); found != nil && file != "README.md" {
			t.Errorf("%s has %q; move that to the page of its subject", file, found)
		}
	}
	if words > maxWords {
		t.Errorf("the pages have %d words, want at most %d", words, maxWords)
	}
}

// TestGuidesTeachOneWay keeps the other ways to do a job out of the pages that a new user reads.
func TestGuidesTeachOneWay(t *testing.T) {
	otherWays := regexp.MustCompile(`fold wait .*--(since|current|mark)|put-back|restore-bucket|fleet create|OpenSession|Campaign`)
	for _, file := range readingPath {
		if found := otherWays.FindAllString(read(t, file), -1); found != nil {
			t.Errorf("%s has %q; move that to the page of its subject", file, found)
		}
	}
}

// TestArchitectureMapsThePackages checks that the page names only paths that exist, and leaves out no folder of
// packages. It sends its reader to the packages' comments, so each package must have one.
func TestArchitectureMapsThePackages(t *testing.T) {
	const file = "docs/internals/architecture.md"
	page := read(t, file)
	for _, m := range regexp.MustCompile("`((?:cmd|internal|runtime)/[^`]+)`").FindAllStringSubmatch(page, -1) {
		if !exists(m[1]) {
			t.Errorf("%s: there is no %s", file, m[1])
		}
	}
	for at, p := range packages(t) {
		supporting := under(at, "examples", "gen", "internal/proof", "internal/testkit", "internal/tools")
		if supporting || strings.Contains(at, "/internal/") || len(p.GoFiles) == 0 {
			continue
		}
		if p.Doc == "" {
			t.Errorf("%s has no package comment", at)
		}
		if folder, _ := placeOf(at); folder == "" || !strings.Contains(page, " "+folder) {
			t.Errorf("the tree in %s has no folder for %s", file, at)
		}
	}
}

// Released programs and alert rules print these links. So the pages keep their names, and the runbook its headings.
func TestPrintedLinksStillLeadSomewhere(t *testing.T) {
	for file := range strings.FieldsSeq(`deploy/README.md deploy/nova.md docs/guides/adopting.md docs/guides/buf.md
		docs/guides/repair.md docs/guides/stateless.md docs/reference/options.md`) {
		if !exists(file) {
			t.Errorf("there is no %s", file)
		}
	}
	if !slices.Contains(anchors(read(t, "docs/guides/buckets.md")), "delete-markers") {
		t.Error("docs/guides/buckets.md has no heading #delete-markers")
	}

	headings := anchors(read(t, "docs/guides/operating.md"))
	for anchor := range strings.FieldsSeq(`a-node-has-wrong-rows foldauditpending foldbehind folddisklow foldexportold
		foldflushfailing foldhookstuck foldimpaired foldmasschange foldmassdelete foldnodesmissing foldnoleader
		foldnotinfleet foldreconcilefailing foldregistrationfailing foldrejected foldsetaside foldsidefailing
		foldstopped foldstoredamaged foldunconfirmed foldunmatched foldwatchdown novanotready foldbucketfilling`) {
		if !slices.Contains(headings, anchor) {
			t.Errorf("the runbook has no heading #%s", anchor)
		}
	}
}
