//go:build !race

package client

const raceAllocs = 0
