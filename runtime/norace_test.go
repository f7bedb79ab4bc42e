//go:build !race

package fold_test

const poolSlack = 0

const manyRows = 100_000
