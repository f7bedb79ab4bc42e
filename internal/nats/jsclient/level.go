package jsclient

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go/jetstream"
)

// Minimum JetStream API levels of the optional features.
const (
	LevelMessageTTL    = 1 // 2.11
	LevelAtomicPublish = 2 // 2.12
	LevelConsumerLimit = 5 // 2.15, which limits a stream to 1,000 consumers unless it names a limit
)

// ServerLevel returns the JetStream API level of the account. If that request is denied or gets no answer soon, it
// returns the level of the connected server's version.
func (a API) ServerLevel(ctx context.Context) int {
	ctx, cancel := context.WithTimeout(ctx, ResendEvery*3/2)
	defer cancel()
	var info struct {
		API struct{ Level int }
	}
	if err := a.Request(ctx, "INFO", nil, &info); err == nil {
		return info.API.Level
	}
	return LevelOfVersion(a.Conn.ConnectedServerVersion())
}

func LevelOfVersion(version string) int {
	parts := strings.SplitN(strings.TrimPrefix(version, "v"), ".", 3)
	if len(parts) < 2 {
		return 0
	}
	major, err1 := strconv.Atoi(parts[0])
	minor, err2 := strconv.Atoi(parts[1])
	switch {
	case err1 != nil || err2 != nil:
		return 0
	case major > 2, major == 2 && minor >= 15:
		return LevelConsumerLimit
	case major == 2 && minor >= 12:
		return LevelAtomicPublish
	case major == 2 && minor == 11:
		return LevelMessageTTL
	}
	return 0
}

// ChecksAccountFirst reports whether a version is known to check a whole batch against the account's limit before it
// stores any of it.
func ChecksAccountFirst(version string) bool { return versionAtLeast(version, 2, 15, 4) }

// MetaVersion is the entry of a stream's metadata that has the version of its leader, from nats-server 2.11 on.
const MetaVersion = "_nats.ver"

// versionAtLeast reports whether version is a release from least on. A prerelease is not, since it may lack a change.
func versionAtLeast(version string, least ...int) bool {
	var v []int
	for part := range strings.SplitSeq(version, ".") {
		n, err := strconv.Atoi(part)
		if err != nil {
			return false
		}
		v = append(v, n)
	}
	return slices.Compare(v, least) >= 0
}

// ServerDeduplicates reports whether retries may share a Nats-Msg-Id. Before 2.12.1, nats-server keeps the ID of a
// message that it refuses, or rejects an ID in a batch.
func ServerDeduplicates(c *jetstream.StreamConfig) bool {
	return versionAtLeast(c.Metadata[MetaVersion], 2, 12, 1)
}

// ReportsTooManyBatches reports whether the stream's leader is known to use CodeTooManyBatches. nats-server 2.12
// returns CodeBatchIncomplete instead.
func ReportsTooManyBatches(c *jetstream.StreamConfig) bool {
	return versionAtLeast(c.Metadata[MetaVersion], 2, 14, 0)
}

// MaySkipChecks reports whether a version is known to confuse the subjects that the messages of a batch expect, if they
// have the same length. It then takes the result of one check for another (nats-server#8376).
func MaySkipChecks(version string) bool {
	isBetween := func(minor, fixed int) bool {
		return versionAtLeast(version, 2, minor, 0) && !versionAtLeast(version, 2, minor, fixed)
	}
	return isBetween(12, 14) || isBetween(14, 4)
}
