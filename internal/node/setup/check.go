package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/shell"
)

// Wanted is what a bucket should have, beyond what fold needs of any.
type Wanted struct {
	// Settings must be valid.
	Settings Settings
	// Kinds are the side buckets that must exist. Others are checked if they do.
	Kinds []sidebucket.Kind
	// MayEvict lets Fix change a setting so that the server removes values, stops evicting, or gives the bucket a new
	// creation time.
	MayEvict bool
	// AcceptRoster lets Fix declare the roster complete after a move that was interrupted.
	AcceptRoster bool
	// OfSurvivor says how to report a running node that still holds the rows of an earlier bucket of this name. If it
	// is empty, Check does not look for such a node.
	OfSurvivor Level
	// OfWaiting is the same for nodes that wait for evicted rows.
	OfWaiting Level
}

// Check reads the bucket, its side buckets and its account, and changes nothing. It returns an error only if it can't
// find out whether the bucket exists.
func (b *Bucket) Check(ctx context.Context, want Wanted) (*Report, error) {
	info, err := b.info(ctx)
	if err != nil {
		return nil, b.advised(err)
	}
	r := b.newReport(info)
	r.ServerVersion = b.serverVersion(info)
	for _, version := range slices.Compact([]string{r.ServerVersion, b.js.Conn().ConnectedServerVersion()}) {
		r.add(versionFindings(version)...)
	}
	settings := want.Settings.over(defaults())
	var absent []sidebucket.Kind
	if info == nil {
		b.checkAbsent(ctx, r)
	} else {
		settings = &info.Config
		r.add(b.replicaVersionFindings(info)...)
		r.add(b.sideUseFindings(info)...)
		r.add(b.guardFence(ctx, b.wantedFindings(info, want), settings, want.Settings)...)
		r.add(b.fallbackFindings(info, want.Settings)...)
		r.add(b.dataFindings(ctx, info)...)
		r.add(b.valueSizeFindings(info)...)
		absent = b.checkSides(ctx, r, b.checkMirror(ctx, r, info, want), want)
		if want.OfSurvivor != "" {
			r.add(b.survivorFindings(ctx, info, want.OfSurvivor)...)
		}
		if want.OfWaiting != "" {
			r.add(b.waitingFindings(ctx, r, info, want.OfWaiting)...)
		}
	}
	if r.Account, err = b.room(ctx, settings, r.Streams); err != nil {
		r.add(b.unchecked("account", "room", err))
	} else {
		r.add(r.Account.findings(absent)...)
		r.add(b.consumerFindings(info, r.Account.maxConsumers)...)
	}
	if info != nil {
		b.warnOfCreateKeyValue(r.Findings, settings)
		b.guardCreationTime(r.Findings, info, want.MayEvict)
	}
	r.OK = !r.Has(Problem) && !r.Has(Unchecked)
	return r, nil
}

func (b *Bucket) newReport(info *jetstream.StreamInfo) *Report {
	return &Report{Bucket: b.name, Streams: []Stream{b.describe(b.stream, dataFeature, info)}, Findings: []Finding{}}
}

// find looks a side bucket up. The error is that of sidebucket.Set.Find.
func (b *Bucket) find(ctx context.Context, k sidebucket.Kind) (Stream, sidebucket.Found, error) {
	found, err := b.sides().Find(ctx, k)
	s := b.describe(k.Stream(b.name), k.Feature(), found.Info)
	switch {
	case errors.Is(err, sidebucket.ErrForeign):
		s.State = Foreign
	case err != nil && !errors.Is(err, sidebucket.ErrMissing):
		s.State = Unknown
	}
	return s, found, err
}

// checkAbsent reports a bucket that does not exist, and the side buckets that are left of it.
func (b *Bucket) checkAbsent(ctx context.Context, r *Report) {
	hint := "check the name and the server; if the bucket was lost, restore it as in docs/guides/lost-bucket.md; " +
		"to make a new one, run: " + b.command("create")
	r.add(b.finding(Problem, "exists", hint, "does not exist"))
	var orphans []string
	for _, k := range sidebucket.Kinds() {
		s, found, err := b.find(ctx, k)
		r.Streams = append(r.Streams, s)
		if s.State == Unknown {
			r.add(b.unchecked(s.Name, "exists", err))
		} else if found.Proven {
			orphans = append(orphans, s.Name)
		}
	}
	if len(orphans) > 0 {
		hint := "if the bucket is gone for good and you need none of its artifacts, run: " + b.command("remove")
		r.add(b.finding(Problem, "orphans", hint, "has left side buckets: %s", strings.Join(orphans, ", ")))
	}
}

// home returns the bucket that a side bucket belongs to. root is the bucket that takes b's writes.
func (b *Bucket) home(k sidebucket.Kind, root *Bucket) *Bucket {
	if k == sidebucket.Roster || k == sidebucket.Heartbeats {
		return root
	}
	return b
}

// checkSides checks the side buckets, and returns those that are absent beside b. root is nil if it can't be read.
func (b *Bucket) checkSides(ctx context.Context, r *Report, root *Bucket, want Wanted) (absent []sidebucket.Kind) {
	kinds := slices.DeleteFunc(sidebucket.Kinds(), func(k sidebucket.Kind) bool { return b.home(k, root) == nil })
	streams, findings := make([]Stream, len(kinds)), make([][]Finding, len(kinds))
	var checks sync.WaitGroup
	for i, k := range kinds {
		checks.Go(func() { streams[i], findings[i] = b.home(k, root).checkSide(ctx, k, want) })
	}
	checks.Wait()

	r.Streams = append(r.Streams, streams...)
	r.add(slices.Concat(findings...)...)
	for i, k := range kinds {
		if streams[i].State == Absent && b.home(k, root) == b {
			absent = append(absent, k)
		}
	}
	return absent
}

func (b *Bucket) checkSide(ctx context.Context, k sidebucket.Kind, want Wanted) (s Stream, all []Finding) {
	s, found, err := b.find(ctx, k)
	if k == sidebucket.Roster && (s.State == Present || s.State == Absent) {
		all = b.rosterFindings(ctx, found.Info, want.AcceptRoster)
	}
	required := slices.Contains(want.Kinds, k)
	switch {
	case s.State == Unknown:
		return s, []Finding{b.unchecked(s.Name, "exists", err)}
	case s.State == Absent && !required:
		return s, all
	case err != nil:
		f := Finding{Level: Note, Subject: s.Name, Topic: "exists", Text: err.Error(), Hint: failure.Hint(err)}
		if required {
			f.Level = Problem
		}
		if s.State == Absent {
			f.mend = func(ctx context.Context) error { return b.createSide(ctx, k) }
			f.done = saying("created stream %s, for %s", s.Name, k.Purpose())
		}
		return s, append(all, f)
	case !found.Proven:
		return s, []Finding{{
			Level: Unchecked, Subject: s.Name, Topic: "settings",
			Text: fmt.Sprintf("stream %s was made by hand, and no value of fold could be read from it, so its settings are left alone", s.Name),
			Hint: fmt.Sprintf("check again once a node has written to it; or, if nothing else uses it, run: nats stream rm %s && %s",
				s.Name, b.command("create", "--with", k.Feature())),
		}}
	}
	wrong, err := b.sides().Check(ctx, k)
	if err != nil {
		return s, append(all, b.unchecked(s.Name, "settings", err))
	}
	all = slices.Concat(all, replicaFindings(found.Info), b.clusterFindings(ctx, found.Info))
	return s, slices.Concat(all, b.sideFindings(k, s, wrong))
}

// clusterFindings reports a side bucket that is in another cluster than b, although no placement says so.
func (b *Bucket) clusterFindings(ctx context.Context, side *jetstream.StreamInfo) []Finding {
	if !jsapi.Clustered(side) {
		return nil
	}
	data, _ := b.info(ctx) // another finding has the error
	if data == nil || !jsapi.Clustered(data) || data.Cluster.Name == side.Cluster.Name {
		return nil
	}
	if p := data.Config.Placement; p != nil && p.Cluster != "" { // the finding about the placement covers it
		return nil
	}

	name, cluster := side.Config.Name, data.Cluster.Name
	return []Finding{{
		Level: Note, Subject: name, Topic: "cluster",
		Text: fmt.Sprintf("stream %s is in cluster %s, but its bucket is in %s, so it fails while they are apart",
			name, side.Cluster.Name, cluster),
		Hint: "to move it, give the bucket a placement: " + b.fixCommand("--cluster "+shell.Words(cluster)),
	}}
}

// replicaFindings reports the servers of a stream that are down.
func replicaFindings(info *jetstream.StreamInfo) []Finding {
	if info.Cluster == nil {
		return nil
	}
	var down []string
	for _, r := range info.Cluster.Replicas {
		if isDown(r) {
			down = append(down, r.Name)
		}
	}
	f := Finding{Level: Problem, Subject: info.Config.Name, Topic: "servers", Hint: "start the servers that are down, or reconnect them"}
	switch {
	case info.Cluster.Leader == "":
		f.Text = fmt.Sprintf("stream %s has no leader", f.Subject)
	case len(down) > 0:
		f.Text = fmt.Sprintf("stream %s has replicas that are offline: %s", f.Subject, strings.Join(down, ", "))
	default:
		return nil
	}
	return []Finding{f}
}

// unheardFindings reports the replicas that have never answered the bucket's leader. After a restart of its whole
// cluster, nats-server 2.10 can stay that way until it is restarted again.
func (b *Bucket) unheardFindings(ctx context.Context, info *jetstream.StreamInfo) []Finding {
	names := unheard(info)
	if len(names) == 0 {
		return nil
	}

	// A new leader has yet to hear from some replicas. It sends a heartbeat every second.
	ctx, cancel := context.WithTimeout(ctx, jsapi.RequestTimeout)
	defer cancel()
	haveAnswered := func(info *jetstream.StreamInfo) bool {
		names = unheard(info)
		return len(names) == 0
	}
	if !b.hasWaited && b.await(ctx, "the replicas to answer", haveAnswered) == nil {
		return nil
	}

	return []Finding{b.finding(Problem, "servers", "restart those servers, or reconnect them",
		"has replicas that have never answered its leader: %s", strings.Join(names, ", "))}
}

// unheard returns the names of the replicas that lag, show no contact with the leader, and are not marked as offline.
func unheard(info *jetstream.StreamInfo) (names []string) {
	if info.Cluster == nil || info.Cluster.Leader == "" {
		return nil
	}

	for _, r := range info.Cluster.Replicas {
		if lags := !r.Current && r.Lag > 0; lags && r.Active == 0 && !r.Offline {
			names = append(names, r.Name)
		}
	}
	return names
}

// fixRounds bounds Fix. One change can cause further findings, or make room for one that was refused.
const fixRounds = 5

// Fix mends what it can, and reports what a check finds afterwards. What it has mended is listed first, as Fixed.
func (b *Bucket) Fix(ctx context.Context, want Wanted) (*Report, error) {
	var tried, madeRoom []Finding
	results := map[string]error{}
	for round, changed := 0, true; ; round++ {
		r, err := b.Check(ctx, want)
		if err != nil && round > 0 {
			return nil, refuse("run the command again", "some settings may have been changed: %w", err)
		} else if err != nil {
			return nil, err
		}
		todo := slices.DeleteFunc(slices.Clone(r.Findings), func(f Finding) bool { return f.mend == nil })
		if len(todo) == 0 || !changed || round == fixRounds {
			r.recordFixes(tried, results)
			r.Findings = slices.Insert(r.Findings, 0, madeRoom...)
			return r, nil
		}
		changed = false
		want.AcceptRoster = false // it does not apply to a move that fails in this call
		for _, f := range todo {
			if _, again := results[f.key()]; !again {
				tried = append(tried, f)
			}
			shrunk, err := b.sides().GiveWay(ctx, f.mend)
			for _, s := range shrunk {
				text := fmt.Sprintf("lowered the size limit of stream %s from %s to %s, to make room", s.Stream, size(s.From), size(s.To))
				madeRoom = append(madeRoom, Finding{Level: Fixed, Subject: s.Stream, Topic: "max_bytes", Text: text})
			}
			results[f.key()] = err
			changed = changed || err == nil
		}
	}
}

// recordFixes adds the results of mending to the report of a later check. A server ignores a setting that it does not
// know, so a finding is fixed only if it is gone.
func (r *Report) recordFixes(tried []Finding, results map[string]error) {
	var earlier []Finding
	for _, f := range tried {
		err := results[f.key()]
		left := slices.IndexFunc(r.Findings, func(g Finding) bool { return g.key() == f.key() })
		switch {
		case left >= 0 && err == nil:
			r.Findings[left].Text += "; the server accepted the change, but does not show it"
			r.Findings[left].Hint = "run the command again; if that does not help, " + upgrade
		case left >= 0:
			r.Findings[left] = r.Findings[left].failed(err)
		case err != nil: // such as replicas that have not caught up, or contents that were not copied
			f.Level = Problem
			earlier = append(earlier, f.failed(err))
		default:
			f.Level, f.Text, f.Hint = Fixed, f.done(r.stream(f.Subject)), f.doneHint
			if f.Text != "" { // otherwise another fix has removed the cause
				earlier = append(earlier, f)
			}
		}
	}
	r.Findings = slices.Insert(r.Findings, 0, earlier...)
	r.OK = r.OK && !r.Has(Problem)
}

// failed returns f with the reason why it was not mended.
func (f Finding) failed(err error) Finding {
	if strings.HasPrefix(err.Error(), f.Text) {
		f.Text = err.Error()
	} else {
		f.Text += "; the fix failed: " + err.Error()
	}
	f.Hint = cmp.Or(failure.Hint(err), "remove that cause, and run the command again")
	return f
}
