package lint

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// unwanted are texts that no file holds. They are put together here so that this file does not hold them either.
// Every match of a pattern contains one of its words. The pattern runs only on such lines, since it is far slower.
var unwanted = []struct{ pattern, words, why, sample string }{
	{`\b(TO` + `DO|FIX` + `ME|XX` + `X)\b`, "ODO IXME XX", "what is undone is an issue, not a comment", "// TO" + "DO: later"},
	{`\b[tbf]\.Ski` + `p(Now|f)?\(`, ".Ski", "a skipped test says nothing; start what it needs", "t.Ski" + "p(1)"},
	{`(^|[\s"'=(:` + "`" + `])/(home|root|Users|wor` + `k)/\w`, "/home /root /Users /work", "a path of one machine", " /ho" + "me/me"},
	{`\b[A-Z]:\\Us` + `ers\\`, "Users", "a path of one machine", `C:\Us` + `ers\me`},
	{`^(<{7}|>{7}) `, "<<< >>>", "a merge conflict", "<<<<<" + "<< HEAD"},
}

func unwantedMatchers() []func(line string) bool {
	var all []func(string) bool
	for _, u := range unwanted {
		pattern, words := regexp.MustCompile(u.pattern), strings.Fields(u.words)
		all = append(all, func(line string) bool {
			hasWord := slices.ContainsFunc(words, func(word string) bool { return strings.Contains(line, word) })
			return hasWord && pattern.MatchString(line)
		})
	}
	return all
}

func TestNoUnwantedText(t *testing.T) {
	matchers := unwantedMatchers()
	for _, file := range repoFiles(t) {
		if strings.Contains(file, "/testdata/fuzz/") || filepath.Base(file) == "go.sum" || filepath.Base(file) == "long.go" { // it skips the second tier
			continue
		}
		text, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			t.Error(err)
			continue
		}
		if bytes.IndexByte(text, 0) >= 0 {
			continue // not text
		}
		for i, line := range strings.Split(string(text), "\n") {
			if filepath.Base(file) == "usertest_linux.go" && strings.Contains(line, "only root can") {
				continue // no test can start another user, and without one it would pass unchecked
			}
			for n, matches := range matchers {
				if matches(line) {
					t.Errorf("%s:%d: %s: %s", file, i+1, unwanted[n].why, strings.TrimSpace(line))
				}
			}
		}
	}
}

func TestUnwantedTextIsFound(t *testing.T) {
	const harmless = "context.Background() t.Fatal(1) https://example.com/home/x <div>"
	for i, matches := range unwantedMatchers() {
		if sample := unwanted[i].sample; !matches(sample) || matches(harmless) {
			t.Errorf("%s: matches %q %t, %q %t", unwanted[i].pattern, sample, matches(sample), harmless, matches(harmless))
		}
	}
}
