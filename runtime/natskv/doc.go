// Package natskv implements [kv.Bucket] on a NATS JetStream key-value bucket. Most programs open a bucket and pass it
// to runtime.NewBuilder or to a generated writer:
//
//	bucket, err := natskv.Open(ctx, js, "edge", natskv.BucketConfig{})
//
// # Connecting
//
// js can be any jetstream.JetStream from nats.go. [Connect] and [Conn.JetStream] provide one that reconnects
// indefinitely and moves away from a server that stops responding. [ConnectOptions] holds credentials and TLS settings.
// Close folds before calling [Conn.Shutdown].
//
// # Opening a bucket
//
//   - [Open] creates the bucket if it does not exist.
//   - [Bind] fails if it does not exist.
//   - [Lazy] opens or creates it on first use. With ConnectOptions.Background, a node can start while the server is
//     down.
//   - [LazyBind] opens it on first use, and never creates it.
//
// An existing bucket keeps its settings, and [Bucket.Differences] compares them with the [BucketConfig]. Per-message
// TTLs need nats-server 2.11; batches and fences need 2.12. On a replicated bucket, a write whose reply is lost can be
// sent again only from 2.12.1 on. A mirror can be opened too: reads use the mirror, and single writes go to its origin.
//
// # Reading and watching
//
// [Bucket.Get] and [Bucket.Entry] read from the stream leader, never by direct get. [Bucket.Keys], [Bucket.Scan] and
// [Bucket.LastVersions] list a scope. [Bucket.Open] starts a watch, after checking with package protocol that its
// cursor can be resumed without a gap.
//
// Each watch and listing has its own pull consumer. The KV watcher of nats.go is not used, because it skips messages
// that it can't parse, re-creates its consumer without checking for a gap, and does not report a deleted bucket.
//
// # Writing
//
// [Bucket.Put], [Bucket.Create], [Bucket.Update] and [Bucket.Delete] write one key, and [Bucket.WriteBatch] writes
// several atomically. Writes that the server rejects for a transient reason, such as an election, are retried within
// BucketConfig.Timeout. One call is stored at most once, also while a cluster has two stream leaders.
//
// # Errors
//
// Errors are wrapped, so test them with errors.Is or errors.As. Many have a Hint method with advice for the operator.
//
//   - [kv.ErrConflict]: a precondition failed. Read again before retrying.
//   - [kv.ErrNotWritten]: the retries ran out. It is safe to repeat the write.
//   - [kv.ErrOutcomeUnknown]: the write may be stored, now or later. After any other error it is not.
//   - [kv.ErrUnsupported]: the server or the bucket lacks a feature.
//   - [kv.ErrWatchLost]: open a new watch from the cursor.
//   - [kv.ErrCursorExpired], [kv.ErrLogReplaced], [kv.ErrLogRewound]: the cursor can't be resumed; see package repair.
//   - [PermissionError]: the NATS user lacks a permission.
package natskv
