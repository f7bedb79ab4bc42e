package main

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"strconv"

	"github.com/typedfold/fold"
)

var errNoServer = errors.New("--server is required; serve prints the address of its embedded server")

// replicasFlag adds --replicas to a command that creates the bucket if it is missing.
func replicasFlag(fs *flag.FlagSet, bucket *fold.BucketConfig) {
	fs.IntVar(&bucket.Replicas, "replicas", 0, "`number` of replicas of a new bucket (default 3 on a cluster)")
}

// weightFlag adds --weight.
func weightFlag(fs *flag.FlagSet, weight *uint32) {
	const help = "relative `share` of requests; 0 disables an origin but keeps its row (default 1)"

	*weight = 1
	fs.Func("weight", help, func(text string) error {
		n, err := strconv.ParseUint(text, 0, 32)
		if err != nil {
			return fmt.Errorf("want a whole number from 0 to %d", uint32(math.MaxUint32))
		}
		*weight = uint32(n)
		return nil
	})
}
