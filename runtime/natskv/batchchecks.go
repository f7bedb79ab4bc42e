package natskv

import (
	"context"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/runtime/kv"
)

// HasChecks implements [kv.Checker]. Each check is a delete marker on a reserved key, which expects the other key.
func (*Bucket) HasChecks() bool { return true }

// checkChecks refuses a batch of which the server might skip a check.
//
// Such a server keeps the subject of a check in a buffer that the next message overwrites. nats.go writes headers in
// random order, so no form of the batch keeps two subjects from getting the same place there. That does harm only if
// both expect the same revision, which means that both keys have no message. Otherwise the batch is refused and sent
// again.
func (b *Bucket) checkChecks(ctx context.Context, checks []kv.Check) error {
	first, second := absentKeysOfOneLength(checks)
	if second == "" {
		return nil
	}
	return b.stream.Require(ctx, func(c *jetstream.StreamConfig) error {
		version := c.Metadata[jsclient.MetaVersion]
		if !jsclient.MaySkipChecks(version) {
			return nil
		}
		detail := fmt.Sprintf("is served by nats-server %s, which may check only one of the absent keys %q and %q",
			version, first, second)
		return b.stream.Unsupported("write batch", "ServerVersion", detail,
			"upgrade every nats-server that holds the bucket to 2.12.14, 2.14.4 or later")
	})
}

// absentKeysOfOneLength returns two keys of the same length that the checks expect to have no message, or "".
func absentKeysOfOneLength(checks []kv.Check) (first, second string) {
	byLength := map[int]string{}
	for _, c := range checks {
		if c.At.Seq() != 0 {
			continue
		}
		if earlier, ok := byLength[len(c.Key)]; ok {
			return earlier, c.Key
		}
		byLength[len(c.Key)] = c.Key
	}
	return "", ""
}
