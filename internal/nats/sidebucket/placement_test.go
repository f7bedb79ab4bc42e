package sidebucket

import (
	"slices"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

func TestPlacementOfASideBucket(t *testing.T) {
	type placement = jetstream.Placement
	ssd := []string{"ssd"}
	east, west, tagged := &placement{Cluster: "east"}, &placement{Cluster: "west"}, &placement{Tags: ssd}
	taggedEast := &placement{Cluster: "east", Tags: ssd}

	// The data bucket is in the cluster east.
	for name, c := range map[string]struct{ data, side, want *placement }{
		"none":                       {nil, nil, nil},
		"the actual cluster":         {nil, east, east},
		"another cluster":            {nil, west, nil},
		"tags":                       {tagged, tagged, tagged},
		"tags in the actual cluster": {tagged, taggedEast, taggedEast},
		"tags are added":             {tagged, east, taggedEast},
		"tags are removed":           {nil, taggedEast, east},
		"a cluster is named":         {east, nil, east},
		"the data is about to move":  {west, east, west},
	} {
		data := &jetstream.StreamInfo{Cluster: &jetstream.ClusterInfo{Name: "east", Leader: "east-1"}}
		data.Config.Placement = c.data
		side := &jetstream.StreamInfo{Config: jetstream.StreamConfig{Placement: c.side}}

		got := c.side
		all := findings(Roster, side, data)
		if i := slices.IndexFunc(all, func(f Finding) bool { return f.Setting == "placement" }); i >= 0 {
			got = all[i].want.(*placement)
			if c.side == c.want {
				t.Errorf("%s: got the finding %q, want none", name, all[i].Text)
			}
		}
		if placementText(got) != placementText(c.want) {
			t.Errorf("%s: got %s, want %s", name, placementText(got), placementText(c.want))
		}
	}
}
