// Package tutorial tests docs/start.md. It writes the page's files, runs its commands in one shell, and compares
// their output.
//
// Four commands are replaced, so that the test needs no fixed port or installed program:
//
//   - go generate runs the buf that tools/go.mod pins, which is also on the PATH. Every other go command is the real one.
//   - nats-server checks its address flags and runs the embedded server on a free port, behind a proxy whose address
//     survives restarts.
//   - nats creates a bucket or puts a value with nats.go.
//   - curl sends the request to the free port that the router listens on.
package tutorial
