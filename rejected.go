package fold

import (
	"google.golang.org/protobuf/proto"

	runtime "github.com/typedfold/fold/runtime"
)

// AllowRejectedRows says that this release is meant to reject many of a table's rows. The node then becomes ready
// without them.
//
// Without the option, a node is not ready if at its start it rejects at least ten rows, and 30% of the table, that its
// store or a ready peer had accepted, or if your functions reject all rows. That stops the rollout of a release which
// is too strict. Remove the option once the release runs everywhere, so that it does not excuse a later mistake.
func AllowRejectedRows[K Key, V proto.Message](table *Desc[K, V]) Option {
	return func(c *Config) { c.tables = append(c.tables, runtime.ForTable(table, runtime.AllowRejectedRows())) }
}
