//go:build race

package fold_test

// poolSlack: under the race detector sync.Pool drops some of what it is given.
const poolSlack = 2

// manyRows is lower under the race detector, where Pebble checks its invariants and takes many times as long.
const manyRows = 20_000
