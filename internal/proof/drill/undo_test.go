//go:build unix

package drill

import (
	"errors"
	"fmt"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

func TestPurgedBucketWithAJournal(t *testing.T) {
	testkit.Long(t)
	s := newSite(t)
	s.put("good:80", "a", "b")
	n := s.newNode("DRILL_NODE=r0")
	stream, err := s.js.Stream(s.ctx(), "KV_edge")
	testkit.Must(s, err)
	testkit.Must(s, stream.Purge(s.ctx()))
	s.contains(n.runbook("The bucket was purged", 0), "Wrote 2 rows")
	s.newNode("DRILL_NODE=r1").serves("good:80", "a", "b")
}

func TestNodeWithWrongRows(t *testing.T) {
	testkit.Long(t)
	s := newSite(t)
	s.put("good:80", "a", "b")
	var all routers
	for i := range 2 {
		all = append(all, s.newNode(fmt.Sprint("DRILL_NODE=r", i)))
	}
	all.serve("good:80", "a", "b")
	n := all[0]
	n.sh("systemctl stop router")
	st, err := pebblestore.Open(n.sh(`printf %s "$STORE"`), pebblestore.Options{})
	testkit.Must(s, err)
	lose := &store.Batch{Updates: []kv.Update{{Key: "route.acme.a", Op: kv.OpDelete}}}
	testkit.Must(s, errors.Join(st.Apply(s.ctx(), lose, st.Cursor()), st.Close()))
	n.sh(`systemctl start router && fold status --wait 2m "$STORE"`)
	s.joined(2)
	s.contains(n.sh("fold verify --fleet --bucket edge || true"), "route.acme.a", "#a-node-has-wrong-rows")

	n.runbook("A node has wrong rows", 0)
	s.joined(2)
	s.contains(n.sh("fold verify --fleet --bucket edge"), "agree")
	all.serve("good:80", "a", "b")
}
