package setup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"
)

// serverVersion returns the version of the bucket's leader, which reports it from 2.11 on. Otherwise it returns that of the
// connected server. info may be nil.
func (b *Bucket) serverVersion(info *jetstream.StreamInfo) string {
	if info != nil && info.Config.Metadata["_nats.ver"] != "" {
		return info.Config.Metadata["_nats.ver"]
	}
	return b.js.Conn().ConnectedServerVersion()
}

// parseVersion returns the three numbers of a version, or nil.
func parseVersion(text string) []int {
	v := make([]int, 3)
	if _, err := fmt.Sscanf(strings.TrimPrefix(text, "v"), "%d.%d.%d", &v[0], &v[1], &v[2]); err != nil {
		return nil
	}
	return v
}

// before reports whether a version is known to be older than 2.minor.patch.
func before(version string, minor, patch int) bool {
	v := parseVersion(version)
	return v != nil && slices.Compare(v, []int{2, minor, patch}) < 0
}

const upgrade = "upgrade every server to nats-server 2.12.1 or later"

// versionFindings follows docs/reference/servers.md.
func versionFindings(version string) []Finding {
	f := Finding{Subject: "server", Topic: "version", Hint: upgrade}
	switch {
	case parseVersion(version) == nil:
		f.Level, f.Text, f.Hint = Unchecked, "is not a known version", "ask its operator whether it is 2.12.1 or later"
	case before(version, 10, 0):
		f.Level, f.Text = Problem, "is not supported; fold needs 2.10"
	case before(version, 11, 0):
		f.Level, f.Text = Note, "has no TTLs, batches, fences or elections"
	case before(version, 12, 0):
		f.Level, f.Text = Note, "has no batches, fences or elections"
	case before(version, 12, 1):
		f.Level, f.Text = Problem, "checks the conditions of a batch against the wrong key, so fold refuses such batches, and most fences and elections"
	default:
		return nil
	}
	f.Text = "nats-server " + version + " " + f.Text
	return []Finding{f}
}
