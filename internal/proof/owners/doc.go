// Package owners tests sessions and elections under faults: in memory on virtual time, and against real servers.
package owners
