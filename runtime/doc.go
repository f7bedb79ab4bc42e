// Package runtime is the layer below the module's root package, for generated code and special needs.
// Start with Open in the root package, which has the defaults for production. Use this one for another store, a writer without
// a local copy, or the options and errors that the root does not name.
//
// Unlike Open, the zero [Options] stop a fold after 16 failed commits and when updates that it missed were evicted, and keep
// no journal. Start does not wait for a first load or open a socket, and a [Writer] does not wait for a fold.
//
// A fold of this package is ready only while it follows the bucket, whereas a node of Open is also ready on stale rows
// if it can't catch up. Open's other defaults are available as KeepRetrying, RepairContinue, Options.Journal and
// foldhttp.Handler.
//
// Changing a setting needs no import of this package: the root's Config embeds Options, and any func(*fold.Config) is
// an option of Open.
//
// A table is a protobuf message with the options of fold/v1/options.proto. For each table, protoc-gen-fold generates a
// key type, a table, a writer and a Register function on top of the generic types of this package.
//
// # Starting a fold
//
// Open a [Bucket] with natskv.Open, and a [Store] with pebblestore.Open or logstore.Open. Pass both to [NewBuilder], call
// the generated Register function of each table, then [Builder.Start]. The resulting [Fold] serves what is on disk at
// once, and follows the bucket in the background until [Fold.Close]. [Fold.WaitHydrated] waits until it has caught up.
//
// A fold receives updates in batches, runs the tables' hooks, and commits the raw values together with its [Cursor],
// its position in the bucket's stream. A cursor is stored or reported only after the hooks have returned for every
// update up to it and the store holds the result. A restart therefore receives only what came after the cursor.
//
// # Reading
//
// Reads are local. [Table.Get], [Table.List] and [Table.Range] read the store. [Table.Peek] reads memory, for tables
// registered with [Resident]. [Fold.Snapshot] gives a consistent view of all tables.
//
// # Writing
//
// A [Writer] writes to the bucket and needs no fold. To read your own write, pass its revision to [Fold.WaitApplied].
// A [Batch] writes several keys atomically, and [Fence] shuts out writers with another token.
//
// # Reacting to changes
//
// [Hooks] run before a batch is committed, at least once for each update. [Table.Watch] delivers changes after the
// commit. A value that does not decode, fails a [Validator] or is refused with [Reject] becomes a [Rejection].
//
// [WatchApplied] follows any kv.Watcher with the same guarantees, but calls your own parse and apply instead of tables.
//
// # Operating
//
// [Fold.Status], [Status.Ready] and [Events] serve health checks and metrics. If the bucket no longer holds everything
// after the cursor, the fold repairs itself as far as [RepairOptions] allow; [Explain] is a dry run of that.
// [Fold.Export] writes an artifact from which other nodes can start.
//
// # Artifacts
//
// Without the root package's Artifacts option, assemble the parts that you need:
//
//   - To write an artifact to a directory, call [Fold.Export] on a node that has caught up, and not from a hook. For
//     WatchApplied, set WatchConfig.Exporter.
//   - To restore from directories, set Repair.Source to an artifact.LocalSource.
//   - To publish to an object store, call objects.ForPublishing and then transport.New. Package natsstore is the store
//     in NATS.
//   - To restore from it, set Repair.Source to a transport.Source, which reads any store kind in its Kinds.
//   - To let one node export at a time, use rounds.NewScheduler, with a lease in a bucket of its own. Alert on its
//     Events.Risk and Events.RoundDone, or pass it to foldhttp.
//   - To fill an empty directory before opening it, use Transport.Bootstrap or fold import. They copy files, so give
//     each store kind its own key.
//
// Such artifacts are usable until their cursor expires. Give each bucket and scope its own Key.
//
// # Wrapping a store or a bucket
//
// To add metrics or inject faults, embed the concrete type, such as *pebblestore.Store or *natskv.Bucket. Embedding the
// interface store.Store or kv.Bucket hides optional methods that a fold uses: purged values then stay in the store's
// files, for example, and Sync, Fence and Lead fail.
//
// The fold logs a warning about what it loses, unless the wrapper keeps the store or bucket in a named field. A writer
// without a fold never warns, and on a wrapped bucket it ignores the fence unless it has a token.
//
// Many reads use Snapshot, so a wrapper that changes Get must wrap snapshots too. GetBy and MatchBy are then slower,
// because they can't use the indexes in the row file.
//
// # Opening slipstream's snapshot log
//
// To run a fold on slipstream's file, open it with logstore.Open, and pass that store to [NewBuilder]. Bind the bucket
// with natskv.BucketConfig{EmptyPut: natskv.EmptyPutIsTombstone}.
//
// # Errors
//
// Match sentinels such as [ErrStopped] with errors.Is, and get the details with errors.As. [Hint] returns advice for the
// operator. A fold that stops closes [Fold.Done], reports the cause in [Fold.Err], and serves reads until it is closed.
//
// # For generated code
//
// The following names are exported for the output of protoc-gen-fold. Programs use the generated wrappers instead.
//
//   - Table descriptions: [Desc], [DescConfig], [NewDesc], [DescOf], [FillDescOf] and the SupportsGen constants.
//   - Registration: the Register functions, [HooksOf] and [CallHook]; [NewSchema], [Binder] and the Bind functions.
//   - Key encoding: the Append, Read and Then functions, [KeyWriter], [WriteKey], [KeyReader], [ParsedKey], [EnumValue],
//     [PrefixOf], [PrefixUnder] and [PrefixUnderPath].
//   - Key fields: [KeyFields], [RequiredFields], [FieldsKey], [KeyFiller] and [FillKey].
//   - Indexes: [IndexKey], [NewIndexKey], [IndexedTable], [GetIndex], [PeekUnique], [ListIndex], [CountIndex]
//     and [PeekListIndex].
package runtime
