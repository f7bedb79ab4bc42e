package fold

import (
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/runtime"
)

// AllowRejectedRows says that this release is meant to reject many of a table's rows. The node then becomes ready
// without them.
//
// Without the option, a node is not ready if at its start it rejects at least ten rows, and 30% of the table, that its
// store or a ready peer had accepted, or if your functions reject all rows. That stops the rollout of a release which
// is too strict. Against a peer, only the rejections of the schema and its validator count.
//
// The option also lets a new store start although a ready peer's table of the same full name differs in a breaking way,
// as by its key pattern. Open would otherwise wait. The rollback of such a change may need it too.
//
// Remove the option once the release runs everywhere, so that it does not excuse a later mistake.
func AllowRejectedRows[K Key, V proto.Message](table *Desc[K, V]) Option {
	return func(c *Config) { c.tables = append(c.tables, runtime.ForTable(table, runtime.AllowRejectedRows())) }
}
