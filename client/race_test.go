//go:build race

package client

// raceAllocs is added to allocation budgets: the race detector turns off optimizations and makes sync.Pool drop items.
const raceAllocs = 8
