//go:build !race

package dst

// defaultEvery is for ordinary test runs; make dst plays every schedule.
const defaultEvery = 5
