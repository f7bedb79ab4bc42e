//go:build !linux && !darwin && !freebsd

package dir

// network detects nothing on this system, so the user must keep the directory to one host.
func network(string) string { return "" }
