package foldprom

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/sys/buildinfo"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/protocol"
)

type metric struct {
	desc    *prometheus.Desc
	kind    prometheus.ValueType
	collect func(*scrape)
}

// define returns a counter if the name ends in _total, and otherwise a gauge.
func define(name, help string, collect func(*scrape), labels ...string) metric {
	m := metric{prometheus.NewDesc(name, help, append(labels, "bucket", "fold"), nil), prometheus.GaugeValue, collect}
	if strings.HasSuffix(name, "_total") {
		m.kind = prometheus.CounterValue
	}
	return m
}

func perTable(name, help string, value func(runtime.TableStatus) uint64) metric {
	return define(name, help, func(s *scrape) {
		for _, t := range s.Tables {
			s.set(float64(value(t)), t.Name)
		}
	}, "table")
}

var metrics = []metric{
	define("fold_state", "1 for the fold's current state, 0 for the others.", states, "state"),
	define("fold_ready", "1 if Status.Ready returns nil.", func(s *scrape) { s.set(flag(s.Ready() == nil)) }),
	define("fold_condition", "1 while the node has that condition.", func(s *scrape) {
		for _, c := range s.Conditions(time.Now()) {
			s.set(flag(len(c.Findings) > 0), c.Name, c.Alert)
		}
	}, "condition", "alert"),
	define("fold_watch_up", "1 if a watch of the bucket is open.", func(s *scrape) { s.set(flag(s.WatchUp)) }),
	define("fold_applied_revision", "The committed cursor.", func(s *scrape) { s.set(float64(s.Applied)) }),
	define("fold_durable_revision", "The revision that survives a crash.", func(s *scrape) { s.set(float64(s.Durable)) }),
	define("fold_head_revision", "The bucket's highest known revision.", func(s *scrape) { s.set(float64(s.Head)) }),
	define("fold_pending_updates", "The server's latest count of undelivered updates.", func(s *scrape) { s.set(float64(s.Pending)) }),
	define("fold_behind_seconds", "How long the oldest unapplied revision has been known.", func(s *scrape) { s.set(age(s.BehindSince)) }),
	define("fold_bucket_used_ratio", "Share in use of the limit at which the bucket refuses writes.", func(s *scrape) {
		if s.BucketUsed > 0 {
			s.set(s.BucketUsed)
		}
	}),

	define("fold_flush_busy_seconds", "How long the longest-running call has run.", busy, "part"),
	define("fold_flush_duration_seconds", "Time per commit, over all attempts.", func(s *scrape) {
		s.histogram(s.HookTimes, string(runtime.StuckHook))
		s.histogram(s.CommitTimes, string(runtime.StuckCommit))
	}, "part"),
	define("fold_flush_failures", "Consecutive failures of the current commit.", func(s *scrape) { s.set(float64(s.Failures)) }),

	perTable("fold_updates_total", "Committed updates, including rejected ones.", func(t runtime.TableStatus) uint64 { return t.Updates }),
	perTable("fold_removed_total", "Committed deletes and purges.", func(t runtime.TableStatus) uint64 { return t.Removed }),
	perTable("fold_rejections_total", "Rejected updates.", func(t runtime.TableStatus) uint64 { return t.Rejections }),
	perTable("fold_unknown_enum_names_total", "Updates with an enum name that the schema lacks.", func(t runtime.TableStatus) uint64 { return t.UnknownEnumNames }),
	perTable("fold_rejected_keys", "Keys whose latest value is rejected.", func(t runtime.TableStatus) uint64 { return t.RejectedKeys }),
	perTable("fold_mass_delete_timestamp_seconds", "Unix time of the latest mass delete, or 0.", func(t runtime.TableStatus) uint64 {
		if t.MassDelete == nil {
			return 0
		}
		return uint64(t.MassDelete.Last.Unix())
	}),
	perTable("fold_mass_change_timestamp_seconds", "Unix time of the latest mass change, or 0.", func(t runtime.TableStatus) uint64 {
		if t.MassChange == nil {
			return 0
		}
		return uint64(t.MassChange.Last.Unix())
	}),
	define("fold_changed_ratio", "Share of a journaled table's rows that were overwritten or deleted within the window.", func(s *scrape) {
		for _, t := range s.Tables {
			s.set(t.ChangedMinute, t.Name, "1m")
			s.set(t.ChangedHour, t.Name, "1h")
		}
	}, "table", "window"),
	define("fold_rows", "Rows of a resident or counted table.", func(s *scrape) {
		for _, t := range s.Tables {
			if t.Rows != nil {
				s.set(float64(*t.Rows), t.Name)
			}
		}
	}, "table"),
	define("fold_set_aside_total", "Records that a projection has rejected.", func(s *scrape) {
		s.set(float64(s.SetAside - s.SetAsideAtLoad))
	}),
	define("fold_unmatched_total", "Updates whose key matches no table.", func(s *scrape) {
		var sum uint64
		for _, n := range s.Unmatched {
			sum += n
		}
		s.set(float64(sum - s.UnmatchedAtLoad))
	}),

	define("fold_writes_total", "Writes of this process, for the tables that it has written to.", writes, "table", "outcome"),
	define("fold_write_duration_seconds", "Time per write, with the wait until this node has applied it.", func(s *scrape) {
		for _, t := range s.Tables {
			if t.Writes != nil {
				s.histogram(t.Writes.Times, t.Name)
			}
		}
	}, "table"),

	define("fold_repairs_total", "Repair attempts.", repairs, "cause", "result"),
	define("fold_audit_pending", "1 if an audit is pending.", func(s *scrape) { s.set(flag(s.Owed != "")) }),
	define("fold_audit_routine", "1 if the pending audit is only a precaution.", func(s *scrape) { s.set(flag(s.RoutineAudit)) }),
	define("fold_unconfirmed_rows", "Rows that may have been deleted while the fold missed updates.", func(s *scrape) { s.set(float64(s.Unconfirmed)) }),

	define("fold_store_bytes", "The store's size on disk.", func(s *scrape) { s.set(float64(s.Store.DiskBytes)) }),
	define("fold_store_memory_bytes", "The store's caches and write buffers.", func(s *scrape) { s.set(float64(s.Store.MemoryBytes)) }),
	define("fold_store_damaged", "1 once damage was found in the store.", func(s *scrape) { s.set(flag(s.Store.Damage != "")) }),
	define("fold_store_free_bytes", "Available space on the store's file system.", func(s *scrape) {
		if s.Store.TotalBytes > 0 {
			s.set(float64(s.Store.FreeBytes))
		}
	}),
	define("fold_store_capacity_bytes", "Size of the store's file system.", func(s *scrape) {
		if s.Store.TotalBytes > 0 {
			s.set(float64(s.Store.TotalBytes))
		}
	}),

	define("fold_build_info", "1, with the versions of the program and of the fold library.", versions, "version", "library"),
	define("fold_fleet_joined", "1 if the node's last heartbeat succeeded.", func(s *scrape) {
		if s.Fleet != nil {
			s.set(flag(s.Fleet.Error == ""))
		}
	}),
	define("fold_fleet_nodes", "Nodes in the roster at that heartbeat, dead ones included.", func(s *scrape) {
		if s.Fleet != nil && s.Fleet.Error == "" {
			s.set(float64(s.Fleet.Nodes))
		}
	}),

	define("fold_side_failing", "1 while that part of the node's work in the side buckets fails.", func(s *scrape) {
		for _, part := range failure.Parts() {
			s.set(flag(slices.ContainsFunc(s.Side, func(f runtime.SideFailure) bool { return f.Part == part })), part)
		}
	}, "part"),

	define("fold_elections", "Elections in which the node is a candidate.", func(s *scrape) { s.set(float64(len(s.Elections))) }),
	perElection("fold_election_leading", "1 if this node leads.", func(e electionSum) float64 { return e.leading }),
	perElection("fold_election_unfit", "1 if this node can't campaign.", func(e electionSum) float64 { return e.unfit }),
	perElection("fold_election_has_leader", "1 if this node leads or sees a leader's heartbeats.", func(e electionSum) float64 { return flag(e.vacant == 0) }),
	perElection("fold_election_terms_total", "Terms that this node has won.", func(e electionSum) float64 { return e.terms }),
	perElection("fold_election_work_failures_total", "Terms in which this node's work failed.", func(e electionSum) float64 { return e.failures }),

	define("fold_sessions", "Open sessions. One in doubt may be lost, or has not reached NATS yet.", func(s *scrape) {
		s.set(float64(s.Sessions.Held), "held")
		s.set(float64(s.Sessions.InDoubt), "in_doubt")
	}, "state"),
	define("fold_session_rows", "Rows that the sessions have written and may still own.", func(s *scrape) { s.set(float64(s.Sessions.Rows)) }),
	define("fold_session_losses_total", "Times that a session had to take a new ID.", func(s *scrape) { s.set(float64(s.Sessions.Losses)) }),
	define("fold_session_registrations_waiting", "Sessions that wait for another's row.", func(s *scrape) { s.set(float64(s.Sessions.Waiting)) }),
	define("fold_session_registrations_failing", "Sessions whose last registration failed.", func(s *scrape) { s.set(float64(s.Sessions.Failing)) }),

	perReconciler("fold_reconcile_failing_keys", "Keys whose last call has failed.",
		func(r runtime.ReconcileStatus) float64 { return float64(r.Failing) }),
	perReconciler("fold_reconcile_queued_keys", "Keys that wait for their first call, or have changed.",
		func(r runtime.ReconcileStatus) float64 { return float64(r.Queued) }),
	perReconciler("fold_reconcile_busy_seconds", "How long the longest-running call has run.",
		func(r runtime.ReconcileStatus) float64 { return age(r.BusySince) }),
	perReconciler("fold_reconcile_first_pass_done", "1 once each initial key has been tried.",
		func(r runtime.ReconcileStatus) float64 { return flag(r.FirstPassDone) }),
	perReconciler("fold_reconcile_after_first_pass_failing", "1 if the last call of AfterFirstPass has failed.",
		func(r runtime.ReconcileStatus) float64 { return flag(r.AfterFirstPass != nil) }),
	perReconciler("fold_reconcile_calls_total", "Calls for keys.",
		func(r runtime.ReconcileStatus) float64 { return float64(r.Calls) }),
	perReconciler("fold_reconcile_failures_total", "Calls for keys that failed.",
		func(r runtime.ReconcileStatus) float64 { return float64(r.Failures) }),

	define("fold_export_age_seconds", "Age of the newest published artifact.", func(s *scrape) {
		if s.Export != nil && !s.Export.Newest.IsZero() {
			s.set(age(s.Export.Newest))
		}
	}),
	define("fold_export_at_risk", "1 if the newest artifact is overdue, too old for a restore, or soon will be.", func(s *scrape) {
		if s.Export != nil {
			s.set(flag(s.Export.AtRisk))
		}
	}),
	define("fold_export_failures", "Consecutive failed export rounds on this node.", func(s *scrape) {
		if s.Export != nil {
			s.set(float64(s.Export.Failures))
		}
	}),
}

func states(s *scrape) {
	for _, state := range []runtime.State{
		runtime.StateOpening, runtime.StateHydrating, runtime.StateLive, runtime.StateRepairing,
		runtime.StateWaiting, runtime.StateStuck, runtime.StateStopping, runtime.StateStopped,
	} {
		s.set(flag(s.State == state), string(state))
	}
}

var buildVersions = sync.OnceValues(buildinfo.Versions)

func versions(s *scrape) {
	program, library := buildVersions()
	if s.Fleet != nil {
		program = strings.ToValidUTF8(s.Fleet.Version, "\uFFFD")
	}
	s.set(1, program, library)
}

func busy(s *scrape) {
	for _, part := range []runtime.StuckPart{runtime.StuckHook, runtime.StuckCommit, runtime.StuckCallback, runtime.StuckParse} {
		var since time.Time
		if s.Busy != nil && s.Busy.Part == part {
			since = s.Busy.Since
		}
		s.set(age(since), string(part))
	}
}

func writes(s *scrape) {
	for _, t := range s.Tables {
		if w := t.Writes; w != nil {
			s.set(float64(w.Stored), t.Name, "stored")
			s.set(float64(w.NotApplied), t.Name, "not_applied")
			s.set(float64(w.Unknown), t.Name, "unknown")
			s.set(float64(w.NotWritten), t.Name, "not_written")
			s.set(float64(w.Canceled), t.Name, "canceled")
			s.set(float64(w.Conflict), t.Name, "conflict")
			s.set(float64(w.Refused), t.Name, "refused")
		}
	}
}

// repairs reports every cause from the start, since increase() misses a series that begins at 1.
func repairs(s *scrape) {
	for _, cause := range []protocol.Cause{protocol.CauseExpired, protocol.CauseNoCursor, protocol.CauseReplaced, protocol.CauseRewound} {
		if !slices.ContainsFunc(s.Repairs, func(c runtime.RepairCount) bool { return c.Cause == cause.String() }) {
			s.Repairs = append(s.Repairs, runtime.RepairCount{Cause: cause.String()})
		}
	}
	for _, c := range s.Repairs {
		s.set(float64(c.OK), c.Cause, "ok")
		s.set(float64(c.Failed), c.Cause, "error")
	}
}

func flag(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func age(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return max(time.Since(t), 0).Seconds()
}

// The first maxElections of a fold have a label value of their own. The rest share otherElections.
const (
	maxElections   = 100
	otherElections = "(others)"
)

// electionSum is the sum of the elections that have one label value.
type electionSum struct {
	leading, unfit, vacant, terms, failures float64
}

func sumElections(all []runtime.ElectionStatus) map[string]electionSum {
	sums := map[string]electionSum{}
	for i, e := range all {
		label := sessions.ElectionLabel(e.Name)
		if i >= maxElections {
			label = otherElections
		}
		sum := sums[label]
		sum.leading += flag(e.Role == sessions.Leader)
		sum.unfit += flag(e.Role == sessions.Unfit)
		sum.vacant += flag(!e.HasLeader)
		sum.terms += float64(e.Terms)
		sum.failures += float64(e.WorkFailures)
		sums[label] = sum
	}
	return sums
}

func perElection(name, help string, value func(electionSum) float64) metric {
	return define(name, help, func(s *scrape) {
		for label, sum := range sumElections(s.Elections) {
			s.set(value(sum), label)
		}
	}, "election")
}

func perReconciler(name, help string, value func(runtime.ReconcileStatus) float64) metric {
	return define(name, help, func(s *scrape) {
		for _, r := range s.Reconcilers {
			s.set(value(r), r.Table)
		}
	}, "table")
}
