package ahead

import (
	"context"

	"github.com/typedfold/fold/internal/fold/recovery/shares"
)

// Surveyor asks the nodes of a fleet what fold recover needs to know.
type Surveyor interface {
	// Survey asks all nodes where they stand towards the bucket as it is now.
	Survey(context.Context) (shares.Survey, error)
	// Unwritten asks a waiting node for a key of its share that it has yet to write back to a log, and returns "" if
	// there is none. knows is false if the node can't tell by itself, or did not answer.
	Unwritten(ctx context.Context, c shares.Claim, log int64) (key string, knows bool)
	// Received reports whether the witnesses of a gap have received all its revisions.
	Received(context.Context, shares.Gap) (bool, error)
	// Served returns, for each key, what each of the nodes serves. It fails unless all answer.
	Served(ctx context.Context, keys []string, nodes []shares.Node) ([][]shares.Served, error)
	// AnnouncePermit asks the waiting nodes to look for the permit now. Those of earlier releases take their time.
	AnnouncePermit(context.Context) error
}
