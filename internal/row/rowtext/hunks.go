package rowtext

import (
	"cmp"
	"slices"

	"github.com/aymanbagabas/go-udiff/lcs"
)

// A hunk replaces old[Start:End] with next[ReplStart:ReplEnd].
type hunk = lcs.Diff

// maxShortest is the number of removals and additions up to which package lcs finds the shortest difference. Beyond
// it, lcs stops searching, and returns one hunk for all that it has not compared.
const maxShortest = 100

// findHunks returns the hunks that turn old into next, in order. They are not always the shortest difference if that
// is longer than maxShortest. The time is O(n log n), and the memory O(n).
func findHunks(old, next []element) []hunk {
	a, b := number(old, next)
	hunks := hunksWithin(a, b, hunk{End: len(a), ReplEnd: len(b)})
	if editCount(hunks) <= maxShortest {
		return hunks
	}

	// As a patience diff does, split both sides at the elements that each has once, and compare the parts.
	hunks = nil
	var part hunk
	for _, anchor := range append(anchors(a, b), match{len(a), len(b)}) {
		part.End = anchor.old
		part.ReplEnd = anchor.next
		hunks = append(hunks, hunksWithin(a, b, part)...)
		part = hunk{Start: anchor.old + 1, ReplStart: anchor.next + 1}
	}
	return hunks
}

// number gives equal elements the same number, which is less than the sum of the two lengths.
func number(old, next []element) (a, b []rune) {
	numbers := map[element]rune{}
	convert := func(elements []element) []rune {
		converted := make([]rune, len(elements))
		for i, e := range elements {
			if _, ok := numbers[e]; !ok {
				numbers[e] = rune(len(numbers))
			}
			converted[i] = numbers[e]
		}
		return converted
	}
	return convert(old), convert(next)
}

// hunksWithin compares the parts of a and b that part covers.
func hunksWithin(a, b []rune, part hunk) []hunk {
	a = a[part.Start:part.End]
	b = b[part.ReplStart:part.ReplEnd]
	if slices.Equal(a, b) {
		return nil
	}

	hunks := lcs.DiffRunes(a, b)
	for i := range hunks {
		hunks[i].Start += part.Start
		hunks[i].End += part.Start
		hunks[i].ReplStart += part.ReplStart
		hunks[i].ReplEnd += part.ReplStart
	}
	return hunks
}

func editCount(hunks []hunk) (count int) {
	for _, h := range hunks {
		count += h.End - h.Start + h.ReplEnd - h.ReplStart
	}
	return count
}

// A match is the index of one element on each side.
type match struct{ old, next int }

// anchors returns the longest series of elements that each side has once, and that both have in the same order.
func anchors(a, b []rune) []match {
	matches := uniqueMatches(a, b)
	byOld := func(i, old int) int { return cmp.Compare(matches[i].old, old) }

	// ends[n] is the best last match for a series of n+1, and previous[i] is the match before i in its series.
	var ends []int
	previous := make([]int, len(matches))
	for i, m := range matches {
		n, _ := slices.BinarySearchFunc(ends, m.old, byOld)
		if n > 0 {
			previous[i] = ends[n-1]
		}
		if n == len(ends) {
			ends = append(ends, i)
		} else {
			ends[n] = i
		}
	}
	if len(ends) == 0 {
		return nil
	}

	series := make([]match, len(ends))
	i := ends[len(ends)-1]
	for n := range slices.Backward(series) {
		series[n] = matches[i]
		i = previous[i]
	}
	return series
}

// uniqueMatches returns the elements that each side has once, in the order of b.
func uniqueMatches(a, b []rune) (matches []match) {
	seen := make([]struct{ inA, inB, indexInA int }, len(a)+len(b))
	for i, e := range a {
		seen[e].inA++
		seen[e].indexInA = i
	}
	for _, e := range b {
		seen[e].inB++
	}

	for i, e := range b {
		if seen[e].inA == 1 && seen[e].inB == 1 {
			matches = append(matches, match{seen[e].indexInA, i})
		}
	}
	return matches
}
