package trial

import (
	"fmt"
	"slices"
	"strings"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	"github.com/typedfold/fold/internal/proof/life/release"
)

// rollout has the running nodes, by the names of their stores.
type rollout struct {
	*trial
	nodes map[string]*fold.DB[release.Ports]
}

// rollOutEnumValue upgrades one node after another, while rows get a value that only the later release has. It then rolls them back.
func rollOutEnumValue(t *trial) {
	const http, grpc, undefined = 1, 2, 3
	earlier, later := []string{"NONE", "HTTP"}, []string{"NONE", "HTTP", "GRPC"}
	r := rollout{t, map[string]*fold.DB[release.Ports]{}}
	r.deploy(earlier, "first", "second", "third")
	r.write("kept", http)
	r.write("changed", http)
	r.deploy(later, "first")
	r.write("changed", grpc)
	r.deploy(later, "second")
	r.write("added", grpc)
	r.write("invalid", undefined)
	r.deploy(later, "third", "new")
	t.saw(record.AfterRollout, "%s", r.served())

	r.deploy(earlier, "first", "second", "third", "new", "newer")
	t.saw(record.AfterRollback, "%s", r.served())
}

// deploy starts or restarts nodes with the release that has these protocols.
func (r rollout) deploy(protocols []string, names ...string) {
	schema, err := release.With(protocols...)
	r.must(err)
	for _, name := range names {
		if db := r.nodes[name]; db != nil {
			r.must(db.Close())
		}
		r.nodes[name] = open(r.trial, r.connect(), name, schema, func(c *fold.Config) { c.Validator = release.DefinedOnly{} })
		r.must(r.nodes[name].Sync(r.ctx))
	}
}

// write writes a port with the plain client, and waits until every node has settled there.
func (r rollout) write(name release.Key, protocol byte) {
	_, err := r.bucket.Put(r.ctx, "port."+string(name), release.Value(name, protocol))
	r.must(err)
	for _, db := range r.nodes {
		r.must(db.Sync(r.ctx))
	}
}

// served describes the rows of each node, with their revisions. Nodes that agree appear once.
func (r rollout) served() string {
	var all []string
	for _, db := range r.nodes {
		rows := ""
		for _, name := range []release.Key{"kept", "changed", "added", "invalid"} {
			row, ok, err := db.Tables.GetRow(r.ctx, name)
			r.must(err)
			if ok {
				rows += fmt.Sprintf("%s at %d, ", name, row.Rev.Seq())
			}
		}
		all = append(all, fmt.Sprintf("%s%d rejected", rows, db.Status().RejectedKeys))
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), "; or ")
}
