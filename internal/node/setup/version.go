package setup

import (
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
)

// serverVersion returns the version of the bucket's leader, which reports it from 2.11 on. Otherwise it returns that of the
// connected server. info may be nil.
func (b *Bucket) serverVersion(info *jetstream.StreamInfo) string {
	if info != nil && jsapi.LeaderVersion(info) != "" {
		return jsapi.LeaderVersion(info)
	}
	return b.js.Conn().ConnectedServerVersion()
}

// before reports whether a version is known to be older than 2.minor.patch.
func before(version string, minor, patch int) bool { return jsapi.Before(version, minor, patch) }

const upgrade = "upgrade every server to nats-server 2.12.1 or later"

// versionFindings follows docs/reference/servers.md.
func versionFindings(version string) []Finding {
	f := Finding{Subject: "server", Topic: "version", Hint: upgrade}
	switch {
	case jsapi.ParseVersion(version) == nil:
		f.Level, f.Text, f.Hint = Unchecked, "is not a known version", "ask its operator whether it is 2.12.1 or later"
	case before(version, 10, 0):
		f.Level, f.Text = Problem, "is not supported; fold needs 2.10"
	case before(version, 11, 0):
		f.Level, f.Text = Note, "has no TTLs, batches, fences or Lead"
	case before(version, 12, 0):
		f.Level, f.Text = Note, "has no batches, fences or Lead"
	case before(version, 12, 1):
		f.Level, f.Text = Problem, "checks the conditions of a batch against the wrong key, "+
			"so fold refuses such batches, and most fences and calls of Lead"
	default:
		return nil
	}
	f.Text = "nats-server " + version + " " + f.Text
	return []Finding{f}
}

// replicaVersionFindings warns of a replicated bucket on 2.11. It is a note, so that scripts keep their exit codes.
func (b *Bucket) replicaVersionFindings(info *jetstream.StreamInfo) []Finding {
	if info.Config.Replicas <= 1 {
		return nil
	}
	versions := []string{versionOf(info)}
	if nc := b.js.Conn(); info.Cluster != nil && info.Cluster.Name == nc.ConnectedClusterName() {
		versions = append(versions, nc.ConnectedServerVersion())
	}
	for _, version := range versions {
		if before(version, 12, 0) && !before(version, 11, 0) {
			const text = "has %d replicas on nats-server %s, " +
				"which can lose acknowledged writes when a server fails or is cut off"
			return []Finding{b.finding(Note, "version", upgrade, text, info.Config.Replicas, version)}
		}
	}
	return nil
}
