package natsperm

import "github.com/typedfold/fold/internal/nats/side"

// ExportAsk and ExportReply return the prefixes of the subjects on which a bucket's nodes ask each other for an artifact,
// and reply. One token follows.
func ExportAsk(bucket string) string   { return fleetPrefix + bucket + ".export." }
func ExportReply(bucket string) string { return fleetPrefix + bucket + ".exporting." }

const (
	Restorer Role = "restorer" // asks for artifacts, and downloads them
	Exporter Role = "exporter" // also publishes them, and so decides the rows of the nodes that restore
)

// HealRights returns every subject that the artifacts and the permit of a bucket's fleet need. Those that create their streams
// are in SetupRights.
func HealRights(bucket string) []Right {
	readers, owner, both, exporter := []Role{Reader, Writer, Owner}, []Role{Owner}, []Role{Restorer, Exporter}, []Role{Exporter}
	permit, name, turns := side.Permit.Bucket(bucket), side.Manifests.Bucket(bucket), side.Turns.Bucket(bucket)
	return []Right{
		{apiPrefix + "STREAM.INFO.KV_" + permit, readers, "Open the permit's bucket"},
		{apiPrefix + "STREAM.MSG.GET.KV_" + permit, readers, "Read the permit"},
		{"$KV." + permit + ".>", owner, "Write it"},
		{ExportAsk(bucket) + "*", both, "Ask for an artifact"},
		{apiPrefix + "STREAM.INFO.KV_" + name, both, "List the artifacts"},
		{apiPrefix + "STREAM.MSG.GET.KV_" + name, both, "Read the pointer, manifests and leases"},
		{apiPrefix + "STREAM.MSG.GET.OBJ_" + name, both, "Download"},
		{apiPrefix + "STREAM.INFO.KV_" + turns, both, "Open the turns to download"},
		{apiPrefix + "STREAM.MSG.GET.KV_" + turns, both, "Read one"},
		{"$KV." + turns + ".>", both, "Take it"},
		{ExportReply(bucket) + "*", exporter, "Reply to a request"},
		{"$KV." + name + ".>", exporter, "Write the pointer, manifests and leases"},
		{"$O." + name + ".>", exporter, "Upload"},
		{apiPrefix + "STREAM.INFO.OBJ_" + name, exporter, "Find abandoned uploads"},
		{apiPrefix + "STREAM.PURGE.KV_" + name, exporter, "Remove old artifacts"},
		{apiPrefix + "STREAM.PURGE.OBJ_" + name, exporter, "Remove their files"},
		{apiPrefix + "INFO", exporter, "Read the account's limits"},
	}
}

func healSubscriptions(bucket string) []Right {
	return []Right{
		{ExportAsk(bucket) + "*", []Role{Exporter}, "Receive requests for an artifact"},
		{ExportReply(bucket) + "*", []Role{Restorer, Exporter}, "Receive the replies"},
	}
}
