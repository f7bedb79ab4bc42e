// Package following tests that a fold keeps up with its bucket: through restarts, faults of servers and stores, and keys that expire.
package following
