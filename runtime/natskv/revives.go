package natskv

import "github.com/nats-io/nats.go/jetstream"

// Revives reports whether a crash of the server can bring back rows whose markers were removed. It is false for a mirror,
// whose cleaners compare it with its origin.
func (t trimmer) Revives() bool {
	s := t.b.settings.Load()
	return s != nil && s.Config.Replicas <= 1 && s.Config.Storage == jetstream.FileStorage && s.Config.Mirror == nil
}

// ServerRun returns an ID that changes when the bucket's server restarts. It is "" unless the client is connected to that server.
func (t trimmer) ServerRun() string {
	s, nc := t.b.settings.Load(), t.b.api.nc
	id := nc.ConnectedServerId()
	if s == nil || s.Cluster == nil || s.Cluster.Leader != nc.ConnectedServerName() {
		return ""
	}
	return id
}
