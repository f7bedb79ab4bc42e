package setup

import (
	"context"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/nats/sidebucket"
)

// The warnings for a bucket on which an edit can change the creation time.
const (
	adoptAfterRestart = "nodes that stop after that restart need adopt-log --fleet"
	beforeRiskyEdit   = jsapi.EditRisk + ", so upgrade the server first; otherwise, " + adoptAfterRestart + "; "
	afterRiskyEdit    = jsapi.EditRisk + "; " + adoptAfterRestart
)

// hasFlag reports whether a hint's command has a flag.
func hasFlag(hint, flag string) bool { return strings.Contains(hint, " "+flag) }

// confirming returns a hint with the warning, and with the flag that lets its command make the edit.
func confirming(hint string) string {
	if !hasFlag(hint, yesFlag) {
		hint = strings.Replace(hint, " "+fixFlag, " "+fixFlag+" "+yesFlag, 1)
	}
	return beforeRiskyEdit + hint
}

// editsData reports whether a finding's hint changes the data bucket's settings.
func (b *Bucket) editsData(f Finding) bool {
	changes := hasFlag(f.Hint, fixFlag) || strings.Contains(f.Hint, streamEdit)
	return changes && f.Subject == b.stream && f.Topic != leftoverTopic
}

// guardCreationTime warns of each edit that can change the data bucket's creation time, and leaves it undone unless
// confirmed is true. Nodes take a side bucket with a new creation time for a re-created one, and carry on.
func (b *Bucket) guardCreationTime(findings []Finding, info *jetstream.StreamInfo, confirmed bool) {
	if !jsapi.EditChangesCreated(info) {
		return
	}
	// A move of the roster is recorded in the data bucket's metadata, and mends the roster's other findings too.
	ofRoster := func(f Finding) bool {
		return info.Config.Mirror == nil && f.Subject == sidebucket.Roster.Stream(b.name)
	}
	moves := slices.ContainsFunc(findings, func(f Finding) bool { return ofRoster(f) && f.Topic == "storage" })
	for i := range findings {
		f := &findings[i]
		marksData := ofRoster(*f) && (moves || f.Topic == "complete") && hasFlag(f.Hint, fixFlag)
		if !marksData && !b.editsData(*f) {
			continue
		}
		f.Hint, f.doneHint = confirming(f.Hint), strings.TrimSuffix(afterRiskyEdit+"; "+f.doneHint, "; ")
		if !confirmed {
			f.mend = nil
		}
	}
}

// firstMinor has the minor version of nats-server that introduced a setting, by its name in JSON.
var firstMinor = map[string]int{"allow_msg_ttl": 11, "subject_delete_marker_ttl": 11, "allow_atomic": 12}

// checkKnown returns an error if a server of the bucket's cluster is too old for one of the changes. The meta leader
// accepts whatever it knows itself, and an older replica then ignores the setting or takes the bucket offline.
func (b *Bucket) checkKnown(ctx context.Context, changes map[string]any) error {
	for name, value := range changes {
		minor, isRecent := firstMinor[name]
		if !isRecent || value == false {
			continue
		}
		info, err := b.info(ctx)
		if err != nil {
			return err
		}
		if info == nil || !jsapi.Clustered(info) {
			return nil
		}
		for _, version := range append(b.clusterVersions(ctx), jsapi.LeaderVersion(info)) {
			if version == "" {
				version = "2.10.0"
			}
			if before(version, minor, 0) {
				const text = "a server of the cluster runs a nats-server before 2.%d, and lacks %s"
				return refuse(upgrade, text, minor, name)
			}
		}
	}
	return nil
}

// clusterVersions returns the versions of the JetStream servers that the connection knows and can reach, if they are in
// the bucket's domain. The JetStream API reports only the versions of leaders, so it connects to each server.
func (b *Bucket) clusterVersions(ctx context.Context) (versions []string) {
	nc := b.js.Conn()
	inDomain := b.domain() == "" || b.domain() == nc.ConnectedDomain()
	pool := nc.ServerPool()
	if !inDomain || nc.ConnectedClusterName() == "" || len(pool) < 2 {
		return nil
	}
	cluster, found := nc.ConnectedClusterName(), make(chan string, len(pool))
	for _, server := range pool {
		go func() {
			version := ""
			if c, err := natsdial.Second(nc, server, "version check"); err == nil {
				hasJetStream, _ := c.ConnectedServerJetStream()
				if hasJetStream && c.ConnectedClusterName() == cluster {
					version = c.ConnectedServerVersion()
				}
				c.Close()
			}
			found <- version
		}()
	}
	ctx, cancel := context.WithTimeout(ctx, jsapi.RequestTimeout)
	defer cancel()
	for range pool {
		select {
		case version := <-found:
			if version != "" {
				versions = append(versions, version)
			}
		case <-ctx.Done():
			return versions
		}
	}
	return versions
}

// fitCluster returns the settings of a new bucket without the default of batches, if a server of the cluster lacks
// them. It returns an error if such a server lacks a setting that was asked for.
func fitCluster(versions []string, c *config, want Settings) (Settings, error) {
	for _, version := range versions {
		const hint = "leave that flag out, or " + upgrade
		switch {
		case c.AllowMsgTTL && before(version, 11, 0):
			return nil, refuse(hint, "a server of the cluster runs nats-server %s, which has no TTLs", version)
		case c.AllowAtomicPublish && before(version, 12, 0):
			return nil, refuse(hint, "a server of the cluster runs nats-server %s, which has no batches", version)
		case before(version, 12, 0):
			want = Settings{"ttls": want["ttls"], "batches": "false", "replicas": want["replicas"]}
		}
		if before(version, 12, 1) && want["replicas"] == "" { // the server that answers may be a later one
			want = Settings{"ttls": want["ttls"], "batches": want["batches"], "replicas": "1"}
		}
	}
	return want, nil
}
