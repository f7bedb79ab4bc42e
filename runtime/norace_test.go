//go:build !race

package runtime_test

const poolSlack = 0
