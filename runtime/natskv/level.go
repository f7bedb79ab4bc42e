package natskv

import (
	"context"
	"fmt"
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
// stores any of it. A prerelease is not, since it may be from before that change.
func checksAccountFirst(version string) bool {
	v := make([]int, 3)
	_, err := fmt.Sscanf(version, "%d.%d.%d", &v[0], &v[1], &v[2])
	return err == nil && !strings.Contains(version, "-") && slices.Compare(v, []int{2, 15, 4}) >= 0
}
