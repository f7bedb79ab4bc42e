package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

const replaceBucket = "create a new bucket and fill it from a node's store; " +
	"see fold restore-bucket --help, or fold put-back --help for a bucket of another name"

// wantedFindings compares the data bucket with the settings that were asked for.
func (b *Bucket) wantedFindings(info *jetstream.StreamInfo, want Wanted) (all []Finding) {
	have, to := &info.Config, want.Settings.over(info.Config)
	for _, s := range differing(have, to) {
		name, value := s.field(to)
		f := b.finding(Problem, name, "run: "+b.fixCommand(s.flag(to)), "has %s, not %s", s.flag(have), s.flag(to))
		switch {
		case name == "storage", name == "allow_msg_ttl" && have.AllowMsgTTL:
			f.Hint = "no server can change that; leave the flag out, or " + replaceBucket
		case name == "max_bytes" && to.MaxBytes > 0 && to.MaxBytes < int64(info.State.Bytes):
			f.Hint = fmt.Sprintf("the server would delete rows to fit that; give more than the %s that the bucket holds", size(info.State.Bytes))
		case name == "num_replicas" && to.Replicas > 1 && !jsapi.Clustered(info):
			// Older servers would accept it, and keep one copy.
			f.Hint = "its server is in no cluster; each replica needs a server of its own in one cluster"
		case evicts(name, have, to) && info.State.Msgs > 0 && !want.MayEvict:
			f.Hint = "the server will delete values for that; if you agree, run: " + b.fixCommand(s.flag(to), yesFlag)
		case hidesEvictions(name, info, to) && !want.MayEvict:
			f.Hint = b.beforeEvictionEnds(have, s.flag(to))
		default:
			f.doneHint = evictionAdvice(name, info, to)
			if f.doneHint == afterRaisedAge {
				f.Hint = afterRaisedAge + "; to raise it, " + f.Hint
			}
			f.mend = b.changing(have, map[string]any{name: value})
			f.done = saying("changed %v from %s to %s", b, s.flag(have), s.flag(to))
		}
		all = append(all, f)
	}
	return all
}

// evicts reports whether the change of one setting makes the server remove values that it would have kept.
func evicts(name string, from, to *config) bool {
	switch name {
	case "max_age":
		return tighter(to.MaxAge, from.MaxAge)
	case "max_msgs_per_subject":
		return tighter(to.MaxMsgsPerSubject, from.MaxMsgsPerSubject)
	case "discard":
		return to.Discard == jetstream.DiscardOld
	}
	return false
}

// tighter reports whether limit a is below limit b. A limit of 0 or less is none.
func tighter[T ~int32 | ~int64](a, b T) bool { return a > 0 && (b <= 0 || a < b) }

// changing returns a function that updates the data bucket, whose settings are have.
func (b *Bucket) changing(have *config, changes map[string]any) func(context.Context) error {
	if age, ok := changes["max_age"].(time.Duration); ok && age > 0 && age < have.Duplicates {
		changes["duplicate_window"] = age // the server refuses a longer one
	}
	return func(ctx context.Context) error { return b.advised(b.update(ctx, changes)) }
}

// dataFindings checks what fold needs of any data bucket.
func (b *Bucket) dataFindings(ctx context.Context, info *jetstream.StreamInfo) []Finding {
	all := append(replicaFindings(info), b.unheardFindings(ctx, info)...)
	if info.Cluster == nil || info.Cluster.Leader != "" { // Bind waits for a leader
		if bound, err := natskv.Bind(ctx, b.js, b.name, natskv.BucketConfig{}); errors.Is(err, kv.ErrUnsupported) {
			all = append(all, b.finding(Problem, "subjects", failure.Hint(err), "can't be opened: %v", err))
		} else if err != nil {
			all = append(all, b.unchecked(b.stream, "subjects", err))
		} else {
			all = slices.Concat(all, b.sizeFindings(ctx, bound, &info.Config), b.fenceFindings(ctx, bound, &info.Config))
			all = append(all, b.markerFindings(ctx, bound, info)...)
		}
	}
	return slices.Concat(all, b.limitFindings(info), b.featureFindings(info), b.sourceFindings(&info.Config))
}

// sourcedWindow is the shortest duplicate window. Before 2.12, a server takes 0 for its default.
const sourcedWindow = 100 * time.Millisecond

// sourceFindings reports a bucket that may drop a sourced row. A stream leader that has restarted forgets the IDs of
// overwritten messages, so the next row with a unique value may have the ID of the last one.
func (b *Bucket) sourceFindings(c *config) []Finding {
	if len(c.Sources) == 0 || c.Duplicates <= sourcedWindow {
		return nil
	}
	f := b.finding(Problem, "duplicate_window",
		"run: "+b.fixCommand()+"; write the tables that have a unique index only at the source",
		"has sources and a duplicate window of %v, so it may drop a row with a unique value "+
			"after a source has restarted",
		c.Duplicates)
	f.mend = b.changing(c, map[string]any{"duplicate_window": sourcedWindow})
	f.done = saying("changed the duplicate window of %v from %v to %v", b, c.Duplicates, sourcedWindow)
	return []Finding{f}
}

// fenceFindings reports a fenced bucket whose batches were turned off.
func (b *Bucket) fenceFindings(ctx context.Context, bound *natskv.Bucket, c *config) []Finding {
	if c.AllowAtomicPublish || c.Mirror != nil {
		return nil
	}
	log, err := bound.Info(ctx)
	if err != nil {
		return []Finding{b.unchecked(b.stream, "fence", err)}
	}
	if !log.Fenced {
		return nil
	}
	return []Finding{b.finding(Problem, "fence", "run: "+b.fixCommand("--batches"),
		"has a fence but allows no batches, so the leader's conditional writes fail and no new leader can take over; "+
			"nats kv edit and CreateOrUpdateKeyValue turn them off")}
}

// sizeFindings reports a bucket whose cleaners have had to remove delete markers early.
func (b *Bucket) sizeFindings(ctx context.Context, bound *natskv.Bucket, c *config) []Finding {
	if c.MaxBytes <= 0 && c.MaxMsgs <= 0 {
		return nil
	}
	state, err := bound.Trimmer().LocalState(ctx)
	if err != nil {
		return []Finding{b.unchecked(b.stream, "size", err)}
	}
	small := state.TooSmall(b.name)
	if small == nil {
		return nil
	}
	f := Finding{Level: Problem, Subject: b.stream, Topic: "size", Text: small.Error()}
	if small.ByCount { // without the warning for older servers, which guardCreationTime adds where it applies
		f.Hint = "run: " + b.editCommand("--max-msgs=-1")
	} else {
		f.Hint = "run: " + b.fixCommand("--max-bytes", sizeFlag(int64(small.BetterBytes())))
	}
	return []Finding{f}
}

// limitFindings reports the limits that refuse writes or folds, or soon will.
func (b *Bucket) limitFindings(info *jetstream.StreamInfo) (all []Finding) {
	c, state := &info.Config, &info.State
	refuses := c.Discard == jetstream.DiscardNew
	if refuses && nearlyFull(int64(state.Bytes), c.MaxBytes) {
		all = append(all, b.finding(Problem, "full", "run: "+b.fixCommand("--max-bytes", sizeFlag(2*c.MaxBytes)),
			"uses %s of its %s, and refuses writes once it is full", size(state.Bytes), size(c.MaxBytes)))
	}
	if refuses && nearlyFull(int64(state.Msgs), c.MaxMsgs) {
		all = append(all, b.finding(Problem, "full", "run: "+b.editCommand("--max-msgs=-1"),
			"has %d of its %d messages, and refuses writes once it is full", state.Msgs, c.MaxMsgs))
	}
	if nearlyFull(int64(state.Consumers), int64(c.MaxConsumers)) {
		all = append(all, b.finding(Problem, "full", "run: "+b.fixCommand("--max-consumers", fmt.Sprint(4*c.MaxConsumers)),
			"has %d of its %d consumers; each node needs one, and another during an audit",
			state.Consumers, c.MaxConsumers))
	}
	if c.DiscardNewPerSubject {
		all = append(all, b.finding(Problem, "discard_new_per_subject",
			"run: "+b.editCommand("--no-discard-per-subject"),
			"refuses to update or delete a key whose history is full"))
	}
	if c.Retention != jetstream.LimitsPolicy {
		all = append(all, b.finding(Problem, "retention", replaceBucket,
			"has the retention %v, which removes values once they are read", c.Retention))
	}
	return all
}

// canReplicate reports whether the bucket has one replica, in a cluster that has servers for three.
func (b *Bucket) canReplicate(info *jetstream.StreamInfo) bool {
	return info.Config.Replicas == 1 && jsapi.Clustered(info) && len(b.js.Conn().Servers()) >= 3
}

// featureFindings notes what the bucket's settings rule out.
func (b *Bucket) featureFindings(info *jetstream.StreamInfo) (all []Finding) {
	c := &info.Config
	note := func(topic, purpose, flags, text string) {
		all = append(all, b.finding(Note, topic, purpose+", run: "+b.fixCommand(flags), "%s", text))
	}
	if c.Mirror != nil {
		return nil
	}
	if b.canReplicate(info) && !isFallback(info) {
		note("availability", "to survive the loss of a server", "--replicas 3", "is on only one server of its cluster")
	}
	if discardsOld(c) {
		note("eviction", "to refuse writes instead", "--discard new", "evicts its oldest rows when it is full, and can't be fenced")
	}
	if before(b.serverVersion(info), 12, 0) {
		return all
	}
	if c.AllowAtomicPublish && c.RePublish != nil {
		hint := "if a stream stores " + c.RePublish.Destination + ", set allow_atomic on it, or it drops those writes"
		const text = "republishes batches and fenced writes with their headers"
		all = append(all, b.finding(Note, "republish", hint, text))
	}
	if !c.AllowAtomicPublish {
		purpose := "to allow batches"
		if jsapi.Clustered(info) {
			purpose += " once every server runs nats-server 2.12.1 or later"
		}
		note("batches", purpose, "--batches", "allows no batches, fences or Lead")
	}
	if c.MaxAge > 0 && c.SubjectDeleteMarkerTTL == 0 && (c.Storage == jetstream.FileStorage || !c.AllowMsgTTL) {
		note("markers", "for fences and Lead",
			"--marker-ttl 1s", "has a max age and no expiry markers, so it can't keep a fencing token")
	}
	return all
}

// CreateKeyValue of nats.go fails if the bucket exists with other settings, and many services call it at each start.
const (
	beforeChange = "a service that calls CreateKeyValue with the old settings will not start after this change, so have it call KeyValue; "
	afterChange  = "a service that calls CreateKeyValue with the old settings will no longer start; have it call KeyValue"
)

// suitsCreateKeyValue reports whether a service may be calling CreateKeyValue for the bucket. That can't ask for batches, so
// it fails already for a bucket that has them.
func suitsCreateKeyValue(c *config) bool { return !c.AllowAtomicPublish }

// warnOfCreateKeyValue adds the warning to the findings whose hints change the data bucket's settings, which are c.
func (b *Bucket) warnOfCreateKeyValue(findings []Finding, c *config) {
	if !suitsCreateKeyValue(c) {
		return
	}
	for i := range findings {
		if f := &findings[i]; b.editsData(*f) {
			f.Hint = beforeChange + f.Hint
			f.doneHint = strings.TrimSuffix(afterChange+"; "+f.doneHint, "; ")
		}
	}
}

func discardsOld(c *config) bool {
	return c.Discard == jetstream.DiscardOld && (c.MaxBytes > 0 || c.MaxMsgs > 0)
}
