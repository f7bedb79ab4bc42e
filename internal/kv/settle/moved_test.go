package settle

import (
	"testing"

	"github.com/typedfold/fold/runtime/protocol"
)

func TestLikelyMove(t *testing.T) {
	const (
		older, noted, newer      = 100, 200, 300
		absent, matches, differs = protocol.SampleAbsent, protocol.SampleMatches, protocol.SampleDiffers
	)
	for name, c := range map[string]struct {
		created           int64
		last              uint64
		isMirror          bool
		atCursor, earlier protocol.SampleFound
		want              Move
	}{
		"the same mirror":                       {noted, 9, true, matches, matches, NoMove},
		"a re-created bucket":                   {newer, 9, false, absent, absent, NoMove},
		"a bucket restored on a cluster":        {newer, 9, false, matches, matches, NoMove},
		"a new mirror":                          {newer, 9, true, matches, matches, ToMirror},
		"a mirror that lags":                    {newer, 2, true, absent, matches, ToMirror},
		"a short mirror without a sample":       {newer, 2, true, absent, absent, NoMove},
		"another site's mirror":                 {older, 9, true, matches, absent, ToMirror},
		"the mirror of a re-created origin":     {newer, 9, true, absent, differs, NoMove},
		"the origin":                            {older, 9, false, matches, absent, ToOrigin},
		"the origin, after an overwrite":        {older, 9, false, absent, matches, ToOrigin},
		"the origin, after many overwrites":     {older, 9, false, absent, absent, ToOrigin},
		"an older bucket with other messages":   {older, 9, false, differs, absent, NoMove},
		"an older bucket that lacks the cursor": {older, 2, false, absent, absent, NoMove},
	} {
		seen := protocol.LogSeen{
			NotedCreated: noted, Created: c.created, Cursor: 5, Last: c.last,
			AtCursor: c.atCursor, Samples: []protocol.SampleFound{c.earlier},
		}
		if got := LikelyMove(seen, c.isMirror); got != c.want {
			t.Errorf("%s: the move is %d, want %d", name, got, c.want)
		}
	}
}
