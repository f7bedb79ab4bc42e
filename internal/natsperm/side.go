package natsperm

import "github.com/typedfold/fold/internal/nats/side"

// SetupRights returns the subjects that fold bucket publishes to besides those of Rights.
func SetupRights(bucket string) []Right {
	owner := []Role{Owner}
	rights := []Right{
		{apiPrefix + "STREAM.LIST", owner, "Add up the room that the account's streams reserve"},
		{apiPrefix + "STREAM.DELETE.KV_" + bucket, owner, "Remove the bucket"},
	}
	for _, k := range side.Kinds() {
		stream := k.Stream(bucket)
		rights = append(rights,
			Right{apiPrefix + "STREAM.INFO." + stream, owner, "Check a side bucket"},
			Right{apiPrefix + "STREAM.MSG.GET." + stream, owner, "Recognise it by its contents"},
			Right{apiPrefix + "STREAM.CREATE." + stream, owner, "Create it"},
			Right{apiPrefix + "STREAM.UPDATE." + stream, owner, "Change its replicas, placement and size"},
			Right{apiPrefix + "STREAM.DELETE." + stream, owner, "Remove it, or move it to other storage"},
		)
	}
	for _, k := range []side.Kind{side.Roster, side.Permit, side.Manifests} {
		rights = append(rights, Right{"$KV." + k.Bucket(bucket) + ".>", owner, "Copy its contents to other storage"})
	}
	return append(rights, Right{apiPrefix + "STREAM.PURGE." + side.Files.Stream(bucket), owner, "Empty it before a move to other storage"})
}
