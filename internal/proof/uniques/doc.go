// Package uniques tests that a unique index holds across nodes, against a real nats-server. Most tests run on virtual
// time, and hold one writer's message back while another writes.
package uniques
