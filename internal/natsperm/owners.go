package natsperm

import "github.com/typedfold/fold/internal/nats/side"

const (
	Session Role = "session" // opens sessions and deletes the rows of dead ones; it needs Writer too
	Leader  Role = "leader"  // campaigns; it needs Writer too
)

// HeartbeatRights returns every subject that sessions and elections publish to besides those of Rights.
func HeartbeatRights(bucket string) []Right {
	both, session, beats := []Role{Session, Leader}, []Role{Session}, side.Heartbeats.Bucket(bucket)
	stream := "." + side.Heartbeats.Stream(bucket)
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
