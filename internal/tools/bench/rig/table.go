package rig

import (
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Table collects samples, and prints their medians in Markdown. It has a column for each side, and one for the ratio
// of each of ours to each peer. It is for one goroutine.
type Table struct {
	Title       string
	Ours, Peers []string

	lines   []string
	samples map[cell][]float64
}

type cell struct{ line, side string }

// Add adds samples to a cell. Lines are printed in the order of their first calls.
func (t *Table) Add(line, side string, samples ...float64) {
	if t.samples == nil {
		t.samples = map[cell][]float64{}
	}
	if !slices.Contains(t.lines, line) {
		t.lines = append(t.lines, line)
	}
	at := cell{line, side}
	t.samples[at] = append(t.samples[at], samples...)
}

// String returns the table. A cell without samples is empty.
func (t *Table) String() string {
	sides := slices.Concat(t.Ours, t.Peers)
	head := append([]string{t.Title}, sides...)
	for _, ours := range t.Ours {
		for _, peer := range t.Peers {
			head = append(head, ours+" / "+peer)
		}
	}
	text := markdownRow(head) + strings.Repeat("|---", len(head)) + "|\n"
	for _, line := range t.lines {
		median := func(side string) float64 { return Median(t.samples[cell{line, side}]) }
		cells := []string{line}
		for _, side := range sides {
			cells = append(cells, Number(median(side), 3))
		}
		for _, ours := range t.Ours {
			for _, peer := range t.Peers {
				cells = append(cells, Number(median(ours)/median(peer), 2))
			}
		}
		text += markdownRow(cells)
	}
	return text
}

func markdownRow(cells []string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

// Number rounds x to some significant digits, and puts commas between its thousands. It returns "" unless x is finite.
func Number(x float64, digits int) string {
	if math.IsNaN(x) || math.IsInf(x, 0) {
		return ""
	}
	if x < 0 {
		return "-" + Number(-x, digits)
	}
	rounded := Must(strconv.ParseFloat(strconv.FormatFloat(x, 'g', digits, 64), 64))
	text := strconv.FormatFloat(rounded, 'f', -1, 64)
	whole, _, _ := strings.Cut(text, ".")
	for i := len(whole) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// Whole returns n with commas between its thousands.
func Whole(n int) string { return Number(float64(n), -1) }

// Median returns the middle of the samples, or NaN if there are none.
func Median(samples []float64) float64 { return Quantile(samples, 0.5) }

// Quantile returns the value below which the share q of the samples lies, or NaN if there are none.
func Quantile(samples []float64, q float64) float64 {
	if len(samples) == 0 {
		return math.NaN()
	}
	sorted := slices.Sorted(slices.Values(samples))
	at := q * float64(len(sorted)-1)
	below, above := sorted[int(at)], sorted[int(math.Ceil(at))]
	return below + (at-math.Floor(at))*(above-below)
}

// Millis returns d in milliseconds.
func Millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// Micros returns d in microseconds.
func Micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

// PrintConditions prints the paragraph that goes before a benchmark's tables.
func PrintConditions(rounds int) {
	load := strings.Fields(string(Must(os.ReadFile("/proc/loadavg"))))[0]
	cgo := "without"
	info, _ := debug.ReadBuildInfo()
	if info != nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "CGO_ENABLED", Value: "1"}) {
		cgo = "with" // Pebble then keeps its cache outside the Go heap
	}
	fmt.Printf("Rounds: %d. Cores: %d. Load average at the start: %s. Built by %s, %s cgo.\n\n",
		rounds, runtime.NumCPU(), load, runtime.Version(), cgo)
}
