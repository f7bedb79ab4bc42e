package setup

import (
	"context"
	"maps"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
)

const fallbackTopic = "fallback"

// isFallback reports whether a bucket has one replica only because its cluster had too few servers at its creation.
func isFallback(info *jetstream.StreamInfo) bool {
	return info.Config.Metadata[jsapi.FallbackMark] != "" && info.Config.Replicas == 1 && jsapi.Clustered(info)
}

// fallbackFindings reports such a bucket. That is a problem once the cluster seems to have enough servers.
func (b *Bucket) fallbackFindings(info *jetstream.StreamInfo, want Settings) []Finding {
	have := &info.Config
	if !isFallback(info) || want.over(*have).Replicas != 1 { // wantedFindings reports the latter
		return nil
	}

	hint := "to keep one replica, add --replicas 1; for three, once the cluster has three servers, run: "
	f := b.finding(Note, fallbackTopic, hint+b.fixCommand(),
		"is on only one server, since its cluster had too few when it was created")
	if want["replicas"] != "" {
		f.Hint = "to record that one replica is meant, run: " + b.fixCommand("--replicas 1")
		f.mend = b.changing(have, map[string]any{"num_replicas": 1})
		f.done = saying("recorded that %v is meant to have one replica", b)
		return []Finding{f}
	}

	if b.canReplicate(info) {
		f.Level = Problem
	}
	f.mend = b.changing(have, map[string]any{"num_replicas": jsapi.SafeReplicas})
	f.done = saying("changed %v from --replicas 1 to --replicas %d", b, jsapi.SafeReplicas)
	return []Finding{f}
}

// endFallback adds the removal of jsapi.FallbackMark to changes that set the number of replicas.
func (b *Bucket) endFallback(ctx context.Context, changes map[string]any) error {
	if _, scales := changes["num_replicas"]; !scales {
		return nil
	}
	info, err := b.info(ctx)
	if info == nil || info.Config.Metadata[jsapi.FallbackMark] == "" {
		return err
	}
	metadata := maps.Clone(info.Config.Metadata)
	delete(metadata, jsapi.FallbackMark)
	changes["metadata"] = metadata
	return nil
}
