// Package fold keeps a typed, durable, local copy of a NATS JetStream key-value bucket.
//
// A table is a protobuf message with a key pattern. protoc-gen-fold generates a schema for each bucket, which [Open] takes:
//
//	db, err := fold.Open(ctx, nc, "data", routesv1fold.Edge)
//	defer db.Close()
//	rev, err := db.Tables.Route.Put(ctx, row)
//	route, ok, err := db.Tables.Route.Get(ctx, key)
//
// Reads are local, and work while NATS is down. A write goes to the bucket, and returns once this node reads it. The node
// follows the bucket in the background, retries what fails, and after a restart fetches only what has changed.
//
// [OpenProjection] opens tables that are computed from a stream. Package foldtest opens both in memory, for tests.
//
// Package runtime has the methods of tables and writers. It is also the layer for generated code and for special needs,
// such as another store or a writer without a local copy. Packages protocol and keyenc are not for applications.
package fold
