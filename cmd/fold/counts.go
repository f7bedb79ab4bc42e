package main

import "fmt"

type integer interface{ ~int | ~int64 | ~uint64 }

// counted returns n and the words that agree with it.
func counted[N integer](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}

// plural is counted for a noun whose plural ends in an added s.
func plural[N integer](n N, noun string) string { return counted(n, noun, noun+"s") }

// unlessZero is like counted, but returns "" for 0.
func unlessZero[N integer](n N, one, many string) string {
	if n == 0 {
		return ""
	}
	return counted(n, one, many)
}
