// Package virtual runs whole stories in virtual time: an embedded nats-server, the real NATS client and real folds in one
// synctest bubble, over pipes that break. Hours of retention pass in milliseconds. Its tests are all there is of it; what
// one run does is not repeatable to the byte, since the server's goroutines and the scheduler have their say.
//
// It plays random writes, outages, restarts and purges, and checks every watch against what was written.
// VIRTUAL_STORIES=20 runs more scenarios. A seed repeats a scenario, but not its scheduling:
//
//	FOLD_TEST_LONG=1 VIRTUAL_SEED=17 go test -run 'TestStories/purged/pebble' ./internal/proof/virtual
package virtual
