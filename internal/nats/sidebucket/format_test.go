package sidebucket

import (
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

// A side bucket's description tells it from a user's bucket of the same name.
func TestFormatOfSideBuckets(t *testing.T) {
	set := &Set{data: "edge"}
	for _, c := range []struct {
		kind                Kind
		stream, description string
	}{
		{Roster, "KV_edge-fleet", "The nodes that follow bucket edge"},
		{Heartbeats, "KV_edge-owners", "Heartbeats of the sessions and the leader of bucket edge"},
		{Permit, "KV_edge-permit", "The permit for the nodes of bucket edge"},
		{Turns, "KV_edge-turns", "The turns to download the artifacts of bucket edge"},
		{Manifests, "KV_edge-artifacts", "The manifests of the artifacts of bucket edge"},
		{Files, "OBJ_edge-artifacts", "The files of the artifacts of bucket edge"},
	} {
		testkit.Released(t, "a side bucket's name", c.kind.Stream("edge"), c.stream)
		testkit.Released(t, "a side bucket's description", set.description(c.kind), c.description)
	}

	mark := moveMark + "=" + markOf(time.Unix(1, 2))
	testkit.Released(t, "the mark of a roster's move", mark, "fold.roster_move=1000000002")
}
