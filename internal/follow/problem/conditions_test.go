package problem

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/runtime"
)

var duties = map[string]condition.Duty{
	"live": condition.Live, "ready": condition.Ready, "strict": condition.StrictlyReady, "lead": condition.Lead,
	"reconcile": condition.Reconcile, "trust": condition.TrustRows, "name": condition.TakeName, "clean": condition.Clean,
	"export": condition.Export, "round": condition.BeginExport, "term": condition.KeepTerm, "replace": condition.ReplaceStore, "wait": condition.ConfirmWait,
}

type status = runtime.Status

// example gives a healthy node a condition, and lists the duties that it then loses.
type example struct {
	bars  string
	cause func(*status)
}

func examples(now time.Time) map[string]example {
	const stale, frozen = "strict lead trust", "strict lead trust reconcile name export round"
	const empty = stale + " export round name clean replace wait"
	earlier := now.Add(-time.Hour)
	return map[string]example{
		"stopped":              {frozen, func(s *status) { s.State = runtime.StateStopped }},
		"stopping":             {frozen, func(s *status) { s.State = runtime.StateStopping }},
		"closed":               {frozen + " ready", func(s *status) { s.Closed = true }},
		"connection_closed":    {stale + " ready live", func(s *status) { s.ConnectionClosed = true }},
		"damaged":              {frozen + " ready replace wait clean", func(s *status) { s.Store.Damage = "bad block" }},
		"unusable":             {frozen + " ready replace wait", func(s *status) { s.Tables[0].Unusable = true }},
		"stuck":                {frozen, func(s *status) { s.Stuck = &runtime.Stuck{} }},
		"failing":              {frozen, func(s *status) { s.Failures = 1 }},
		"projection_blocked":   {frozen + " ready", func(s *status) { s.Projection, s.Hydrated, s.State = true, false, runtime.StateStopped }},
		"wrong_rows":           {stale + " ready export round", func(s *status) { s.WrongRows = "a row is rejected" }},
		"lacks_rows":           {stale + " ready export round", func(s *status) { s.LacksRows = "a peer keeps rows" }},
		"unknown_event":        {"", func(s *status) { s.UnknownEvent = "record 1" }},
		"empty":                {empty, func(s *status) { s.EmptySince = earlier }},
		"loading":              {stale + " ready export round", func(s *status) { s.Hydrated, s.Resumed = false, false }},
		"starting":             {stale + " ready round", func(s *status) { s.Hydrated, s.Starting = false, true }},
		"not_hydrated":         {stale + " round", func(s *status) { s.Projection, s.Hydrated = true, false }},
		"watch_down":           {stale, func(s *status) { s.WatchError = "no server" }},
		"no_watch":             {stale + " round", func(s *status) { s.State = runtime.StateWaiting }},
		"repairing":            {stale + " export round", func(s *status) { s.State = runtime.StateRepairing }},
		"origin_lost":          {stale + " name", func(s *status) { s.OriginLostSince = earlier }},
		"mirror_parted":        {stale + " name wait", func(s *status) { s.Mirror.Parted = "it is ahead" }},
		"mirror_awaited":       {"strict", func(s *status) { s.Mirror.Awaited = true }},
		"catching_up":          {stale, func(s *status) { s.CatchingUp = true }},
		"uncounted":            {"strict", func(s *status) { s.Uncounted = true }},
		"work_hangs":           {"live", func(s *status) { s.Elections = []runtime.ElectionStatus{{HasLeader: true, WorkOverdueSince: earlier}} }},
		"no_batches":           {"", func(s *status) { s.FenceLacksBatches = true }},
		"no_choice":            {"", func(s *status) { s.NoChoice = "a limit" }},
		"behind":               {"", func(s *status) { s.BehindSince, s.LastApply = earlier, now.Add(time.Hour) }},
		"stalled":              {"term", func(s *status) { s.BehindSince = now.Add(-10 * time.Second) }},
		"mass_delete":          {"", func(s *status) { s.Tables[0].MassDelete = &runtime.MassDelete{Last: now} }},
		"mass_change":          {"", func(s *status) { s.Tables[0].MassChange = &runtime.MassChange{Last: now} }},
		"rejected":             {"", func(s *status) { s.Tables[0].RejectedKeys = 1 }},
		"not_unique":           {"", func(s *status) { s.Duplicates = []runtime.DuplicateStatus{{Values: 1}} }},
		"set_aside":            {"", func(s *status) { s.SetAside, s.LastSetAsideAt = 1, now }},
		"unmatched":            {"", func(s *status) { s.LastUnmatched, s.LastUnmatchedAt = "key", now }},
		"disk_low":             {"", func(s *status) { s.Store.TotalBytes = 1 << 30 }},
		"bucket_full":          {"", func(s *status) { s.BucketFull = true }},
		"side_failing":         {"", func(s *status) { s.Side = []runtime.SideFailure{{Part: "permit", Error: "denied"}} }},
		"not_in_fleet":         {"", func(s *status) { s.Fleet = &runtime.FleetStatus{Error: "denied"} }},
		"export_old":           {"", func(s *status) { s.Export = &runtime.ExportStatus{AtRisk: true} }},
		"no_leader":            {"", func(s *status) { s.Elections = []runtime.ElectionStatus{{VacantSince: earlier}} }},
		"registration_failing": {"", func(s *status) { s.Sessions.Failing = 1 }},
		"reconcile_failing":    {"", func(s *status) { s.Reconcilers = []runtime.ReconcileStatus{{BusySince: earlier}} }},
		"unconfirmed":          {"", func(s *status) { s.Unconfirmed = 1 }},
		"audit_pending":        {"", func(s *status) { s.Owed = "markers" }},
		"writes_failing": {"", func(s *status) {
			s.Tables[0].Writes = &runtime.WriteCounts{FailedInARow: 3, LastFailed: now}
		}},
	}
}

func healthy() status {
	return status{State: runtime.StateLive, Hydrated: true, Resumed: true, WatchUp: true, Tables: make([]runtime.TableStatus, 1)}
}

func TestEveryConditionAgainstEveryDuty(t *testing.T) {
	now := time.Now()
	table, all := healthy().Conditions(now), examples(now)
	if len(table) != len(all) {
		t.Fatalf("%d conditions have %d examples", len(table), len(all))
	}
	for i, c := range table {
		t.Run(c.Name, func(t *testing.T) {
			s, e := healthy(), all[c.Name]
			e.cause(&s)
			if found := s.Conditions(now)[i].Findings; len(c.Findings) != 0 || len(found) != 1 {
				t.Errorf("a healthy node has %v, and the example %v", c.Findings, found)
			}
			for name, duty := range duties {
				if want := slices.Contains(strings.Fields(e.bars), name); (s.Barred(duty) != nil) != want {
					t.Errorf("%s is barred by %v, want barred: %v", name, s.Barred(duty), want)
				}
			}
			if err, ok := errors.AsType[*runtime.NotReadyError](s.Ready()); ok && err.Reason == "" {
				t.Errorf("no reason in %v", err)
			}
			names, known := Names(s.Conditions(now)), runtime.Status{}.Conditions(time.Time{})
			if c.Alert != "" && (len(names) != 1 || Named(names[0], known).Name != c.Name) {
				t.Errorf("the fleet sees %q", names)
			}
		})
	}
}

// An operator who gets an alert looks for its problem in fold status.
func TestEveryAlertAboutANodeHasACondition(t *testing.T) {
	rules, err := os.ReadFile("../../../deploy/prometheus/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}

	hasCondition := map[string]bool{}
	for _, m := range regexp.MustCompile(`- alert: (Fold\w+)`).FindAllStringSubmatch(string(rules), -1) {
		hasCondition[m[1]] = false
	}
	delete(hasCondition, "FoldNodesMissing") // a node that is gone reports nothing

	for _, c := range healthy().Conditions(time.Now()) {
		if _, exists := hasCondition[c.Alert]; !exists && c.Alert != "" {
			t.Errorf("condition %s names the alert %s, which alerts.yml lacks", c.Name, c.Alert)
		}
		hasCondition[c.Alert] = true
	}
	for alert, ok := range hasCondition {
		if !ok {
			t.Errorf("the alert %s has no row in runtime/conditions.go", alert)
		}
	}
}

// Another release may serve the keys that this node can't read.
func TestHintsSpareTheKeysOfAnotherRelease(t *testing.T) {
	now := time.Now()
	s := healthy()
	s.LastUnmatched, s.LastUnmatchedAt, s.Tables[0].RejectedKeys = "key", now, 1
	found := 0
	for _, c := range s.Conditions(now) {
		for _, f := range c.Findings {
			found++
			if !strings.Contains(f.Hint, "another release") || strings.Contains(f.Hint, "delete the key") {
				t.Errorf("%s has the hint %q", c.Name, f.Hint)
			}
		}
	}
	if found != 2 {
		t.Errorf("%d findings, want 2", found)
	}
}
