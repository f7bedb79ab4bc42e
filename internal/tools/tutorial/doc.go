// Package tutorial tests docs/start.md. It writes the page's files, runs its commands in one shell, and compares
// their output.
//
// Two commands are replaced, so that the test needs no fixed port or installed program:
//
//   - nats-server checks its address flags and runs the embedded server on a free port, behind a proxy whose address
//     survives restarts.
//   - curl sends the request to the free port that the router listens on.
//
// The buf on the shell's PATH has the version that tools/go.mod pins. Each test uses the same paths in every run, because
// the keys of Go's build cache include a package's directory.
package tutorial
