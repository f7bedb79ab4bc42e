//go:build race

package runtime_test

// poolSlack: under the race detector sync.Pool drops some of what it is given.
const poolSlack = 2
