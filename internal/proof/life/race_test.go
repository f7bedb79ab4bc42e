//go:build race

package life

// raceDetector is true if the nodes run under the race detector. Two cores are then too few for ten of them.
const raceDetector = true
