// Package shell writes the words of commands that a hint tells the user to type.
package shell

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Path returns the absolute path as one word of a shell command.
func Path(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	return Quote(path)
}

// Quote returns text in single quotes, as one word.
func Quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

var plainWord = regexp.MustCompile(`^[\w./:@%+,=-]+$`)

// Words joins words, and quotes those that a shell would change.
func Words(words ...string) string {
	quoted := slices.Clone(words)
	for i, word := range words {
		if !plainWord.MatchString(word) {
			quoted[i] = Quote(word)
		}
	}
	return strings.Join(quoted, " ")
}
