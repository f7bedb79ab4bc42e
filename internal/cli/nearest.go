package cli

import "strings"

// Nearest returns the name that word is probably a misspelling of, or "". It compares their pairs of adjacent letters.
func Nearest(word string, names []string) (best string) {
	given := "^" + strings.ToLower(word) + "$"
	bestShare := 0.39
	for _, name := range names {
		known := "^" + strings.ToLower(name) + "$"
		common := 0
		for i := range len(known) - 1 {
			if strings.Contains(given, known[i:i+2]) {
				common++
			}
		}
		if share := float64(common) / float64(max(len(given), len(known))-1); share > bestShare {
			best, bestShare = name, share
		}
	}
	return best
}
