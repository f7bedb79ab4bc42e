package bucket

import (
	"errors"
	"time"
)

// ElectionWait outlasts an ordinary election of a bucket's primary, which all nodes meet at once. nats-server begins one within
// 9 s and takes up to a second for it, and a request for the primary is repeated every 2 s.
const ElectionWait = 12 * time.Second

// ErrReplicaLost matches the end of a watch whose consumer has failed, if another replica of the bucket can take over. A new
// watch needs a primary, so it may have to wait for an election.
var ErrReplicaLost = errors.New("the consumer's replica is lost")

// ErrPaused matches the end of a watch whose process did not run for a long time, as in a frozen container.
var ErrPaused = errors.New("the process was paused")
