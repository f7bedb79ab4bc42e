package natskv

import (
	"context"
	"slices"
	"strconv"
	"strings"
)

// serverLevel returns the JetStream API level of the account. If that request is denied or gets no answer soon, it
// returns the level of the connected server's version.
func (a api) serverLevel(ctx context.Context) int {
	ctx, cancel := context.WithTimeout(ctx, resendEvery*3/2)
	defer cancel()
	var info struct {
		API struct{ Level int }
	}
	if err := a.request(ctx, "INFO", nil, &info); err == nil {
		return info.API.Level
	}
	return levelOfVersion(a.nc.ConnectedServerVersion())
}

func levelOfVersion(version string) int {
	parts := strings.SplitN(strings.TrimPrefix(version, "v"), ".", 3)
	if len(parts) < 2 {
		return 0
	}
	major, err1 := strconv.Atoi(parts[0])
	minor, err2 := strconv.Atoi(parts[1])
	switch {
	case err1 != nil || err2 != nil:
		return 0
	case major > 2 || major == 2 && minor >= 15:
		return levelConsumerLimit
	case major == 2 && minor >= 12:
		return levelAtomicPublish
	case major == 2 && minor == 11:
		return levelMessageTTL
	}
	return 0
}

// checksAccountFirst reports whether a version is known to check a whole batch against the account's limit before it
// stores any of it.
func checksAccountFirst(version string) bool { return versionAtLeast(version, 2, 15, 4) }

// metaVersion is the entry of a stream's metadata that has the version of its leader, from nats-server 2.11 on.
const metaVersion = "_nats.ver"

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
