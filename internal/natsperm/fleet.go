package natsperm

import "github.com/typedfold/fold/internal/nats/side"

const (
	Node     Role = "node"     // joins the fleet
	Observer Role = "observer" // asks the fleet
	Operator Role = "operator" // also forgets nodes
)

// Roster returns the name of the bucket that lists a bucket's nodes.
func Roster(bucket string) string { return side.Roster.Bucket(bucket) }

// FleetAsk and FleetReply return the prefixes of the subjects of a fleet's questions and answers. One token follows.
func FleetAsk(bucket string) string   { return fleetPrefix + bucket + ".ask." }
func FleetReply(bucket string) string { return fleetPrefix + bucket + ".reply." }

const fleetPrefix = "_FOLD."

// FleetRights returns every subject that package fleet publishes to for a bucket. Only an owner may create the roster: a
// stream's settings can make the server publish to any subject.
func FleetRights(bucket string) []Right {
	all, askers, roster := []Role{Node, Observer, Operator}, []Role{Observer, Operator}, "."+side.Roster.Stream(bucket)
	return []Right{
		{apiPrefix + "STREAM.INFO.KV_" + bucket, all, "Open the bucket"},
		{apiPrefix + "STREAM.MSG.GET.KV_" + bucket, askers, "Read the write that the nodes should have"},
		{apiPrefix + "STREAM.CREATE" + roster, []Role{Owner}, "Create the roster"},
		{apiPrefix + "STREAM.INFO" + roster, append([]Role{Owner}, all...), "Open the roster"},
		{apiPrefix + "STREAM.MSG.GET" + roster, all, "Read the roster"},
		{"$KV." + Roster(bucket) + ".>", []Role{Node, Operator}, "Write a heartbeat, or mark a node as gone"},
		{apiPrefix + "STREAM.PURGE" + roster, []Role{Node, Operator}, "Leave, or forget a node"},
		{apiPrefix + "CONSUMER.CREATE" + roster + ".>", askers, "List the roster, in earlier releases"},
		{apiPrefix + "CONSUMER.MSG.NEXT" + roster + ".>", askers, "Fetch the listing"},
		{apiPrefix + "CONSUMER.INFO" + roster + ".>", askers, "Check it after a reconnect"},
		{apiPrefix + "CONSUMER.DELETE" + roster + ".>", askers, "End it"},
		{FleetAsk(bucket) + "*", all, "Ask nodes; a node checks whether its name is in use"},
		{FleetReply(bucket) + "*", []Role{Node}, "Answer"},
	}
}

// subscriptions returns the subjects that some roles subscribe to, besides their inboxes.
func subscriptions(bucket string) []Right {
	return []Right{
		{FleetAsk(bucket) + "*", []Role{Node}, "Receive questions"},
		{FleetReply(bucket) + "*", []Role{Node, Observer, Operator}, "Receive answers"},
	}
}
