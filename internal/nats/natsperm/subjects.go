package natsperm

import "github.com/typedfold/fold/internal/nats/sidebucket"

const (
	Node     Role = "node"     // joins the fleet
	Observer Role = "observer" // asks the fleet
	Operator Role = "operator" // also forgets nodes
)

// Roster returns the name of the bucket that lists a bucket's nodes.
func Roster(bucket string) string { return sidebucket.Roster.Bucket(bucket) }

// FleetAsk and FleetReply return the prefixes of the subjects of a fleet's questions and answers. One token follows.
func FleetAsk(bucket string) string   { return fleetPrefix + bucket + ".ask." }
func FleetReply(bucket string) string { return fleetPrefix + bucket + ".reply." }

const fleetPrefix = "_FOLD."

// FleetRights returns every subject that package fleet publishes to for a bucket. Only an owner may create the roster: a
// stream's settings can make the server publish to any subject.
func FleetRights(bucket string) []Right {
	all, askers, roster := []Role{Node, Observer, Operator}, []Role{Observer, Operator}, "."+sidebucket.Roster.Stream(bucket)
	return []Right{
		{apiPrefix + "STREAM.INFO.KV_" + bucket, all, "Open the bucket"},
		{apiPrefix + "STREAM.MSG.GET.KV_" + bucket, askers, "Read the write that the nodes should have"},
		{apiPrefix + "CONSUMER.CREATE.KV_" + bucket + ".>", askers, "Read it over a leaf link, if it may be large"},
		{apiPrefix + "CONSUMER.MSG.NEXT.KV_" + bucket + ".>", askers, "Fetch it"},
		{apiPrefix + "CONSUMER.DELETE.KV_" + bucket + ".>", askers, "End that read"},
		{apiPrefix + "STREAM.CREATE" + roster, []Role{Owner}, "Create the roster"},
		{apiPrefix + "STREAM.INFO" + roster, append([]Role{Owner}, all...), "Open the roster"},
		{apiPrefix + "STREAM.MSG.GET" + roster, all, "Read the roster"},
		{"$KV." + Roster(bucket) + ".>", []Role{Node, Operator}, "Write a heartbeat, or mark a node as gone"},
		{apiPrefix + "STREAM.PURGE" + roster, []Role{Node, Operator}, "Leave, or forget a node"},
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

// ExportAsk and ExportReply return the prefixes of the subjects on which a bucket's nodes ask each other for rows,
// and reply. One token follows.
func ExportAsk(bucket string) string   { return fleetPrefix + bucket + ".export." }
func ExportReply(bucket string) string { return fleetPrefix + bucket + ".exporting." }

// SurvivorAsk returns the subject on which a node asks who holds the rows of a lost bucket. SurvivorReply returns the
// prefix of the replies, which one token follows.
func SurvivorAsk(bucket string) string   { return fleetPrefix + bucket + ".holders" }
func SurvivorReply(bucket string) string { return fleetPrefix + bucket + ".holding." }

const (
	Restorer Role = "restorer" // asks for rows, and downloads artifacts; a Reader may too
	Exporter Role = "exporter" // also publishes them, and so decides the rows of other nodes; a Writer may too
)

// healRoles are the roles that may take each part in passing on the rows that only nodes have.
type healRoles struct{ restore, export, hold, askSurvivors []Role }

// healRolesOf returns them. Unless they are lean, any node may get evicted rows, and one that may write rows may also
// pass them on, since it decides them anyway.
func healRolesOf(lean bool) healRoles {
	if lean {
		return healRoles{restore: []Role{Restorer, Exporter}, export: []Role{Exporter}}
	}
	return healRoles{
		restore: []Role{Reader, Writer, Owner, Restorer, Exporter}, export: []Role{Writer, Owner, Exporter},
		hold: []Role{Reader, Writer, Owner}, askSurvivors: []Role{Reader, Writer, Owner},
	}
}

// rights returns every subject that the artifacts and the permit of a bucket's fleet need. Those that create their
// streams are in SetupRights.
func (r healRoles) rights(bucket string) []Right {
	readers, owner, both, exporter := []Role{Reader, Writer, Owner}, []Role{Owner}, r.restore, r.export
	permit, name, turns := sidebucket.Permit.Bucket(bucket), sidebucket.Manifests.Bucket(bucket), sidebucket.Turns.Bucket(bucket)
	return []Right{
		{apiPrefix + "STREAM.INFO.KV_" + permit, readers, "Open the permit's bucket"},
		{apiPrefix + "STREAM.MSG.GET.KV_" + permit, readers, "Read the permit"},
		{"$KV." + permit + ".>", owner, "Write it"},
		{SurvivorAsk(bucket), r.askSurvivors, "Ask who holds the rows of a lost bucket"},
		{SurvivorReply(bucket) + "*", r.hold, "Reply to that"},
		{ExportAsk(bucket) + "*", both, "Ask for evicted rows"},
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

func (r healRoles) subscriptions(bucket string) []Right {
	return []Right{
		{SurvivorAsk(bucket), r.hold, "Hear who asks for the rows of a lost bucket"},
		{SurvivorReply(bucket) + "*", r.askSurvivors, "Receive the replies of the nodes that hold its rows"},
		{ExportAsk(bucket) + "*", r.export, "Receive requests for evicted rows"},
		{ExportReply(bucket) + "*", r.restore, "Receive the replies"},
	}
}

const (
	Session Role = "session" // opens sessions and deletes the rows of dead ones; it needs Writer too
	Leader  Role = "leader"  // campaigns; it needs Writer too
)

// HeartbeatRights returns every subject that sessions and elections publish to besides those of Rights.
func HeartbeatRights(bucket string) []Right {
	both, session, beats := []Role{Session, Leader}, []Role{Session}, sidebucket.Heartbeats.Bucket(bucket)
	stream := "." + sidebucket.Heartbeats.Stream(bucket)
	return []Right{
		{apiPrefix + "STREAM.INFO" + stream, both, "Open the heartbeat bucket"},
		{apiPrefix + "STREAM.CREATE" + stream, both, "Create it; not needed once it exists"},
		{apiPrefix + "INFO", both, "Detect features for that"},
		{apiPrefix + "STREAM.MSG.GET" + stream, both, "Read a heartbeat"},
		{"$KV." + beats + ".leader", []Role{Leader}, "Write the leader's heartbeat"},
		{"$KV." + beats + ".session.elect.>", []Role{Leader}, "Write that of a named election"},
		{"$KV." + beats + ".>", session, "Write heartbeats, and end silent sessions"},
		{apiPrefix + "STREAM.PURGE" + stream, session, "Remove the keys of ended sessions"},
		{apiPrefix + "STREAM.PURGE.KV_" + bucket, session, "Remove the delete markers of owned rows"},
		{apiPrefix + "CONSUMER.CREATE" + stream + ".>", both, "Watch the heartbeats as a cleaner or a candidate"},
		{apiPrefix + "CONSUMER.MSG.NEXT" + stream + ".>", both, "Fetch them"},
		{apiPrefix + "CONSUMER.INFO" + stream + ".>", both, "Check the watch after a reconnect"},
		{apiPrefix + "CONSUMER.DELETE" + stream + ".>", both, "End it"},
	}
}

// SetupRights returns the subjects that fold bucket publishes to besides those of Rights.
func SetupRights(bucket string) []Right {
	owner := []Role{Owner}
	rights := []Right{
		{apiPrefix + "STREAM.LIST", owner, "Add up the room that the account's streams reserve"},
		{apiPrefix + "STREAM.DELETE.KV_" + bucket, owner, "Remove the bucket"},
		{apiPrefix + "STREAM.PURGE.KV_" + bucket, owner, "Remove its old delete markers"},
	}
	for _, k := range sidebucket.Kinds() {
		stream := k.Stream(bucket)
		rights = append(rights,
			Right{apiPrefix + "STREAM.INFO." + stream, owner, "Check a side bucket"},
			Right{apiPrefix + "STREAM.MSG.GET." + stream, owner, "Recognise it by its contents"},
			Right{apiPrefix + "STREAM.CREATE." + stream, owner, "Create it"},
			Right{apiPrefix + "STREAM.UPDATE." + stream, owner, "Change its replicas, placement and size"},
			Right{apiPrefix + "STREAM.DELETE." + stream, owner, "Remove it, or move it to other storage"},
		)
	}
	for _, k := range []sidebucket.Kind{sidebucket.Roster, sidebucket.Permit, sidebucket.Manifests} {
		rights = append(rights, Right{"$KV." + k.Bucket(bucket) + ".>", owner, "Copy its contents to other storage"})
	}
	return append(rights, Right{apiPrefix + "STREAM.PURGE." + sidebucket.Files.Stream(bucket), owner, "Empty it before a move to other storage"})
}
