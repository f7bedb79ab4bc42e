package mutants

// All has at least one mutant for each guarantee of docs/guarantees.md.
var All = []Mutant{
	{
		Name: "nowait", Guarantee: "Read your write", Fault: "a write does not wait for the fold",
		File: "runtime/wait.go", At: "func awaitWritten(", Then: "return nil",
		Event: "overwrite a write on its way", Check: "a Put that the watch skips",
	},
	{
		Name: "cursor", Guarantee: "Read your write", Fault: "a write waits only for the cursor",
		File: "runtime/wait.go", At: "w.Cursor, w.Settled = ", Then: "if w.Cursor >= rev { return true, nil }",
		Event: "overwrite a write on its way", Check: "a Put that the watch skips",
	},
	{
		Name: "settled", Guarantee: "Fresh reads", Fault: "a skipped revision counts as settled",
		File: "internal/kv/settle/settle.go", At: "func Revision(", Then: "w.Gap = false",
		Event: "overwrite a write on its way", Check: "WaitApplied for a write that the watch skips",
	},
	{
		Name: "sync", Guarantee: "Fresh reads", Fault: "Sync does not wait for the head",
		File: "runtime/protocol/sync.go", At: "func NextSyncStep(", Then: "s.Cursor = s.Head",
		Event: "overwrite a write on its way", Check: "Sync after a write that the watch skips",
	},
	{
		Name: "trim", Guarantee: "Fresh reads", Fault: "a fold ignores that markers were removed early",
		File: "internal/kv/trim/record.go", At: "func (g Gap) Doubted(", Then: "return false",
		Event: "remove markers early", Check: "Sync finds a delete whose marker a cleaner removed",
	},
	{
		Name: "gaps", Guarantee: "Fresh reads", Fault: "a fold does not check the revisions that it has skipped",
		File: "internal/follow/follower/trimmed.go", At: "f.late.on = ", Then: "f.late.on = false",
		Event: "remove markers early", Check: "Sync finds a delete whose marker a cleaner removed",
	},
	{
		Name: "order", Guarantee: "Order", Fault: "some rows are stored with an old revision",
		File: "internal/follow/follower/flush.go", At: "b.Ops = ops, ops",
		Then:  "if len(b.Updates) > 0 && flush.Cursor.Revision()%7 == 0 { b.Updates[0].Version = kv.Revision(1) }",
		Event: "deploy", Check: "no cursor or revision goes back",
	},
	{
		Name: "update", Guarantee: "Writes", Fault: "Update has no condition",
		File: "runtime/writer.go", At: "func (w *Writer[K, V]) Update(", Then: "return w.Put(ctx, v)",
		Event: "write an invalid value", Check: "an Update replaces the revision that it names",
	},
	{
		Name: "torn", Guarantee: "Batches", Fault: "a commit can end inside a batch",
		File: "runtime/protocol/whole.go", At: "func (w Whole) Visible(", Then: "return true",
		Event: "write a large batch", Check: "a batch that is larger than a commit shows whole",
	},
	{
		Name: "invalid", Guarantee: "Bad data", Fault: "an invalid value becomes an empty row",
		File: "runtime/tablestate.go", At: "e.value, rej = t.parse(u, e.key)",
		Then:  `if rej != nil { u.Value = []byte("{}"); e.value, rej = t.parse(u, e.key) }`,
		Event: "write an invalid value", Check: "an invalid value is listed, and is no row",
	},
	{
		Name: "delete", Guarantee: "Deletes", Fault: "the deletes of an audit are not stored",
		File: "internal/follow/follower/flush.go", At: "b.Ops = ops, ops",
		Then:  "if len(f.flush.batches) > 0 && f.flush.batches[0].Injected() { b.Updates = nil }",
		Event: "purge a marker", Check: "an audit finds a delete whose marker was purged",
	},
	{
		Name: "pages", Guarantee: "Evicted rows", Fault: "a node without the option passes no rows on",
		File: "internal/node/peers/node.go", At: "func (n *node) listen(", Then: "return false",
		Event: "replace every node", Check: "a fleet with fold.KeepEvictedRows keeps its rows through a rollout",
	},
	{
		Name: "scope", Guarantee: "Scope", Fault: "the scope is ignored",
		File: "options.go", At: "func Scope(", Then: "return func(*Config) {}",
		Event: "deploy", Check: "no row outside the scope is read",
	},
	{
		Name: "unhooked", Guarantee: "Cursor", Fault: "the last update of a commit does not reach the hook",
		File: "runtime/hooks.go", At: "func (h *hookRun) apply(", Then: "events = events[:max(len(events)-1, 0)]",
		Event: "deploy", Check: "hooks have returned for every row that is read",
	},
	{
		Name: "swapped", Guarantee: "Hooks", Fault: "Apply gets two updates in the wrong order",
		File: "runtime/hooks.go", At: "func (h *hookRun) apply(", Then: "if len(events) > 1 { events[0], events[1] = events[1], events[0] }",
		Event: "deploy", Check: "Load runs once, then Apply in order",
	},
	{
		Name: "unfollowed", Guarantee: "Hooks", Fault: "Follow does not get the stored rows",
		File: "runtime/followstart.go", At: "func (s *followStart) offer(",
		Then:  "return make([][]byte, len(rows)), nil",
		Event: "restart a node", Check: "a map that Follow keeps equals its two tables",
	},
	{
		Name: "derived", Guarantee: "Derived values", Fault: "a row is accepted though its function fails",
		File: "runtime/derived.go", At: "func (e *rowEvent) failure(", Then: "return nil",
		Event: "fail a derived value", Check: "a function that fails rejects only its row",
	},
	{
		Name: "retry", Guarantee: "Reconcile", Fault: "a call that has failed is not repeated",
		File: "internal/fold/reconcile/queue.go", At: "func (q *Queue) Finish(", Then: "o.Failed = false",
		Event: "fail a call of Reconcile", Check: "calls go on until one succeeds on the current row",
	},
	{
		Name: "twice", Guarantee: "Projection", Fault: "a record changes the rows twice",
		File: "runtime/record.go", At: "func (k *recordSink) applyOne(", Then: "k.run(u)",
		Package: "internal/proof/projections", Test: "TestSchedules", Check: "of no version",
	},
	{
		Name: "migrate", Guarantee: "Schema change", Fault: "Open does not migrate a store that has rows",
		File: "internal/row/migrate/scan.go", At: "func (s *Scan) Run(", Then: "if s.refolds { return nil, nil }",
		Event: "add a table", Check: "a new table and its index have the stored rows",
	},
	{
		Name: "forget", Guarantee: "Crash", Fault: "a start discards the store",
		File: "internal/node/storedir/overlap.go", At: "func Take(", Then: "os.RemoveAll(dir)",
		Event: "kill a node", Check: "a restart finds what was durable",
	},
	{
		Name: "offline", Guarantee: "NATS is down", Fault: "a snapshot needs a watch",
		File: "runtime/snapshot.go", At: "func (f *Fold) Snapshot(", Then: "if !f.Status().WatchUp { return nil, ErrStopped }",
		Event: "cut a node off", Check: "reads continue, and Status reports it",
	},
	{
		Name: "evicted", Guarantee: "Expired cursor", Fault: "a repair takes evicted rows for deleted",
		File: "runtime/protocol/repair.go", At: "func ListingTruth(", Then: "return TruthYes",
		Event: "expire a cursor", Check: "a repair keeps evicted rows, and marks them",
	},
	{
		Name: "adopt", Guarantee: "Bucket re-created or restored", Fault: "a fold follows a new bucket without a permit",
		File: "internal/follow/follower/newlog.go", At: "func (f *Follower) allTransient(", Then: "return true",
		Event: "re-create a bucket", Check: "a fold keeps its rows until it may adopt the bucket",
	},
	{
		Name: "disk", Guarantee: "Full disk", Fault: "the store ignores the free space",
		File: "runtime/store/pebblestore/disk.go", At: "func (d *disk) checkFree(", Then: "return nil",
		Event: "fill a disk", Check: "commits wait for room, and reads go on",
	},
	{
		Name: "lock", Guarantee: "Locking", Fault: "a store in use opens without Overlap",
		File: "internal/node/storedir/overlap.go", At: "func Take(", Then: "beside = true",
		Event: "open a store twice", Check: "a store in use does not open",
	},
	{
		Name: "ready", Guarantee: "Ready", Fault: "a restarted node is ready at once",
		File: "internal/follow/start/start.go", At: "s.last = e", Then: "if s.pending() { s.Stage = Stale }",
		Event: "restart a node", Check: "with NATS, only once caught up",
	},
	{
		Name: "release", Guarantee: "Same release, same rows", Fault: "Open does not try rejected values again",
		File: "internal/row/migrate/decide.go", At: "func Decide(", Then: "if k.Rejected { newest = func() bool { return false } }",
		Event: "roll out an enum value", Check: "upgraded nodes serve what a new one does",
	},
	{
		Name: "wait", Guarantee: "Fleet", Fault: "fold wait passes though a node is missing",
		File: "cmd/fold/wait.go", At: "fl.WaitAll(", Then: "if r != nil && len(r.Missing) > 0 { err = nil }",
		Event: "cut a node off", Check: "after fold wait, every node serves the bucket",
	},
	{
		Name: "render", Guarantee: "Fleet", Fault: "fold wait does not wait for Render",
		File: "runtime/fleet/responder.go", At: "func (a *answer) addRendered(", Then: "rendered.Serving = a.Serving",
		Event: "deploy", Check: "after fold wait, Render has loaded the change",
	},
	{
		Name: "strict", Guarantee: "Revocation", Fault: "a strict node stays ready without heartbeats",
		File: "runtime/fleet/strict.go", At: "func (n *node) extendLease(", Then: "n.lease.offered = n.lease.offered.Add(time.Hour)",
		Event: "forget a strict node", Check: "a node that was forgotten is not ready",
	},
	{
		Name: "fence", Guarantee: "Fence", Fault: "a write does not need the installed token",
		File: "runtime/protocol/fence.go", At: "func PlanFenced(", Then: "s.Holds = true",
		Event: "pause the leader", Check: "no other writer succeeds after Campaign",
	},
	{
		Name: "hold", Guarantee: "Names", Fault: "an owner relies on its session for twice the TTL",
		File: "internal/fold/sessions/hold.go", At: "func HeldFor(", Then: "return 2*ttl - age",
		Event: "silence an owner", Check: "a silent owner's context ends before its name is taken",
	},
	{
		Name: "term", Guarantee: "Lead and Elect", Fault: "a term ends before its work has returned",
		File: "internal/kv/elect/term.go", At: "func (c *candidate) begin(", Then: "c.Lingers = false",
		Event: "stop a slow leader", Check: "a term lasts until its work has returned",
	},
	{
		Name: "lease", Guarantee: "Lead and Elect", Fault: "a candidate takes over after half of the TTL",
		File: "internal/kv/elect/elect.go", At: "vacant, held := ",
		Then:  "vacant = vacant || c.Lease && time.Duration(c.silence.For) > ttl/2",
		Event: "silence a leader", Check: "a silent leader's context ends before another wins",
	},
	{
		Name: "stale", Guarantee: "Lead and Elect", Fault: "a winner does not catch up before its work",
		File: "runtime/lead.go", At: "func (c *candidate) awaitHead(", Then: "return nil",
		Event: "elect a node that is behind", Check: "a winner reads what was written before it won",
	},
	{
		Name: "skew", Guarantee: "Transactions", Fault: "a commit does not check the rows that were only read",
		File: "runtime/transactread.go", At: "func (tx *transaction) addChecks(", Then: "return deadline, nil",
		Package: "foldtest", Test: "TestATransactionRunsAgainIfARowThatItReadHasChanged", Check: "after 1 calls",
	},
	{
		Name: "tear", Guarantee: "Undo", Fault: "a revert never leaves a batch",
		File: "internal/fold/journal/ties.go", At: "func (t *ties) leave(", Then: "return",
		Package: "internal/proof/writes", Test: "TestRevertLeavesABatchThatItWouldTear", Check: "want",
	},
	{
		Name: "lapse", Guarantee: "Locks", Fault: "a holder is not told that its lock has lapsed",
		File: "runtime/lock.go", At: "func lostLock(", Then: "return context.Canceled",
		Package: "foldtest", Test: "TestCutOffHolderLosesItsLockFirst", Check: "the old holder",
	},
}
