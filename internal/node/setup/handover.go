package setup

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/side"
	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/lease"
)

// Nodes of earlier releases handed their stores to new nodes through the side buckets of artifacts, which they created
// if those were missing. Each such copy has a mark, and may stay if its nodes were killed. A series is the bucket's
// name, with a hash for a scope:
//
//	SERIES.handovers/NAME        the mark, which is written first and removed last
//	SERIES.payloads/NAME.tar     the copy
//	SERIES.manifests/NAME.json
//	SERIES.manifest.json         the pointer, which stays
//
// The pointer is an object like the others. The lease of an export is the plain key export.SERIES.

const handOverTopic = "hand_overs"

const (
	// mostHandOverKeys is more subjects than hand-overs leave in a stream. It bounds a listing of a user's own store.
	mostHandOverKeys = 2000
	// completesWithin is how soon a round completes its lease after it has moved the pointer.
	completesWithin = 10 * time.Second
	// exporterWait is how long a node has to reply. The server replies at once if there is none.
	exporterWait = 2 * time.Second
)

// artifactKinds is in the order of removal. The last has the evidence, so that an interrupted removal can be repeated.
var artifactKinds = []side.Kind{side.Turns, side.Files, side.Manifests}

// seriesKey matches an object's key after the bucket's name. Its groups are the scope, the folder and the name.
var seriesKey = regexp.MustCompile(
	`^(-[0-9a-f]{12})?\.(?:manifest\.json|` +
		`(handovers|payloads|manifests)/([0-9a-f]{16}-[0-9a-f]{16})(?:\.tar|\.json)?)$`)

// handOver names a copy.
type handOver struct{ series, name string }

func (h handOver) payload() string  { return h.series + ".payloads/" + h.name + ".tar" }
func (h handOver) manifest() string { return h.series + ".manifests/" + h.name + ".json" }
func (h handOver) mark() string     { return h.series + ".handovers/" + h.name }

func pointerOf(series string) string { return series + ".manifest.json" }

// artifactStore is what the side buckets of artifacts hold.
type artifactStore struct {
	bucket string
	// streams has those that exist.
	streams map[side.Kind]*jetstream.StreamInfo
	// objects has the keys of all objects and uploads, and leases the series that have a lease.
	objects, leases []string
	// hasOthers is true if there is anything else, or a stream of another program.
	hasOthers bool
}

// parse splits an object's key. folder is "" for a pointer, and ok is false for a key of no series.
func (s *artifactStore) parse(key string) (h handOver, folder string, ok bool) {
	rest, ok := strings.CutPrefix(key, s.bucket)
	parts := seriesKey.FindStringSubmatch(rest)
	if !ok || parts == nil {
		return h, "", false
	}
	return handOver{series: s.bucket + parts[1], name: parts[3]}, parts[2], true
}

// copies returns the artifacts that have a mark.
func (s *artifactStore) copies() (all []handOver) {
	for _, key := range s.objects {
		if h, _, ok := s.parse(key); ok && key == h.mark() {
			all = append(all, h)
		}
	}
	return all
}

// series returns those that have an object.
func (s *artifactStore) series() []string {
	found := map[string]bool{}
	for _, key := range s.objects {
		if h, _, ok := s.parse(key); ok {
			found[h.series] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// servesOnlyHandOvers reports whether the streams show that hand-overs have made and used them, and nothing else has.
// A pointer without its artifact shows such a use, since a node with fold.Artifacts would replace that at once.
func (s *artifactStore) servesOnlyHandOvers() bool {
	copies, series := s.copies(), s.series()
	isWanted := func(key string) bool {
		h, folder, ok := s.parse(key)
		return !ok || (folder != "" && !slices.Contains(copies, h))
	}
	exportsElsewhere := func(leased string) bool { return !slices.Contains(series, leased) }
	isUsed := s.hasOthers || slices.ContainsFunc(s.objects, isWanted) || slices.ContainsFunc(s.leases, exportsElsewhere)
	return len(series) > 0 && !isUsed && s.wasMadeByNodes()
}

// wasMadeByNodes tells the streams that nodes have created from those that an operator has asked for. The command fold
// bucket begins with the turns' bucket, which a node needs only after the other two.
func (s *artifactStore) wasMadeByNodes() bool {
	turns := s.streams[side.Turns]
	for k, info := range s.streams {
		followsTurns := k != side.Turns && turns != nil && !info.Created.Before(turns.Created)
		if followsTurns || !side.Describes(info.Config.Description) {
			return false
		}
	}
	return true
}

// readArtifactStore lists the side buckets of artifacts.
func (b *Bucket) readArtifactStore(ctx context.Context) (*artifactStore, error) {
	s := &artifactStore{bucket: b.name, streams: map[side.Kind]*jetstream.StreamInfo{}}
	for _, k := range artifactKinds {
		found, err := b.sides().Find(ctx, k)
		switch {
		case errors.Is(err, side.ErrMissing):
			continue
		case err != nil && !errors.Is(err, side.ErrForeign):
			return nil, err
		case !found.Proven || found.Info.State.NumSubjects > mostHandOverKeys:
			s.hasOthers = true
			continue
		}

		info, all := new(jetstream.StreamInfo), map[string]string{"subjects_filter": ">"}
		if err := b.request(ctx, "STREAM.INFO."+k.Stream(b.name), all, info); err != nil {
			return nil, err
		}
		s.streams[k] = info
		s.hasOthers = s.hasOthers || info.State.Consumers > 0
		for subject := range info.State.Subjects {
			s.add(k, subject)
		}
	}
	slices.Sort(s.objects)
	s.objects = slices.Compact(s.objects)
	return s, nil
}

// add records a subject of a side bucket. Package natsstore has the format of objects.
func (s *artifactStore) add(k side.Kind, subject string) {
	_, key, _ := strings.Cut(subject, "."+k.Bucket(s.bucket)+".")
	kind, rest, _ := strings.Cut(key, ".")
	decoded, err := base64.URLEncoding.DecodeString(rest)
	switch name := string(decoded); {
	case k == side.Turns && kind == "download", k == side.Files && kind == "C": // a turn, or the chunks of an object
	case k == side.Manifests && kind == "export":
		s.leases = append(s.leases, rest)
	case k == side.Manifests && kind == "object" && err == nil:
		s.objects = append(s.objects, name)
	case k == side.Files && kind == "M" && err == nil && strings.Contains(name, "@"):
		s.objects = append(s.objects, name[:strings.LastIndexByte(name, '@')])
	default:
		s.hasOthers = true
	}
}

// lastIn returns a key's last message in the manifests' bucket. It is zero if there is none.
func (b *Bucket) lastIn(ctx context.Context, key string) (data []byte, at time.Time, err error) {
	var reply struct {
		Message struct {
			Data []byte    `json:"data"`
			Time time.Time `json:"time"`
		} `json:"message"`
	}
	which := map[string]string{"last_by_subj": "$KV." + side.Manifests.Bucket(b.name) + "." + key}
	err = b.request(ctx, "STREAM.MSG.GET."+side.Manifests.Stream(b.name), which, &reply)
	if hasCode(err, jetstream.JSErrCodeMessageNotFound) {
		err = nil
	}
	return reply.Message.Data, reply.Message.Time, err
}

// hasExportedElsewhere reports whether a round has completed without moving a pointer in NATS. A node that keeps its
// artifacts in another object store does that, and needs the buckets of the leases and the turns.
func (b *Bucket) hasExportedElsewhere(ctx context.Context, leases []string) (bool, error) {
	for _, series := range leases {
		value, leasedAt, err := b.lastIn(ctx, "export."+series)
		if err != nil {
			return false, err
		}
		if r, err := lease.ParseRecord(value); err != nil || r.CompletedAtUnix == nil {
			continue
		}
		_, movedAt, err := b.lastIn(ctx, "object."+base64.URLEncoding.EncodeToString([]byte(pointerOf(series))))
		if err != nil || leasedAt.Sub(movedAt) > completesWithin {
			return err == nil, err
		}
	}
	return false, nil
}

// exporters is who has replied to a request for no artifact.
type exporters struct {
	// handOver is true for a node of an earlier release without fold.Artifacts, and withArtifacts for a node with it.
	handOver, withArtifacts bool
}

// findExporters asks for a node that exports one of the series. A user who may not ask sees none.
func (b *Bucket) findExporters(ctx context.Context, log time.Time, series []string) (found exporters, _ error) {
	for _, s := range series {
		reply, err := b.askExporter(ctx, fmt.Sprintf("%s%s_%d_any", natsperm.ExportAsk(b.name), s, log.UnixNano()))
		switch {
		case errors.Is(err, nats.ErrPermissionViolation):
			return found, nil
		case err != nil:
			return found, err
		case reply == nil:
		case reply.Header.Get("Fold-Artifacts") == "none":
			found.handOver = true
		default:
			found.withArtifacts = true
		}
	}
	return found, nil
}

// askExporter returns nil if no node replies.
func (b *Bucket) askExporter(ctx context.Context, subject string) (*nats.Msg, error) {
	nc, inbox := b.js.Conn(), natsperm.ExportReply(b.name)+rand.Text()
	permitted, stop := natsperm.WatchQuietly(ctx, nc, subject, inbox)
	defer stop()
	replies := make(chan *nats.Msg, 1)
	sub, err := nc.ChanSubscribe(inbox, replies)
	if err != nil {
		return nil, err
	}
	defer func() { _ = sub.Unsubscribe() }() // fails only on a closed connection
	if err := nc.PublishRequest(subject, inbox, []byte("-")); err != nil {
		return nil, err
	}

	select {
	case m := <-replies:
		if code, _ := jsapi.Status(m); code == jsapi.StatusNoResponders {
			return nil, nil
		}
		return m, nil
	case <-permitted.Done():
		return nil, natsperm.Cause(permitted, permitted.Err())
	case <-time.After(exporterWait):
		return nil, nil
	}
}

// handOverRemains is what hand-overs have left.
type handOverRemains struct {
	copies []handOver
	// kinds are the side buckets that nothing else needs, in the order of removal.
	kinds []side.Kind
}

// findHandOverRemains finds nothing while a node runs that still hands its store over, and removes its own copies.
func (b *Bucket) findHandOverRemains(ctx context.Context, log time.Time, want Wanted) (left handOverRemains, _ error) {
	s, err := b.readArtifactStore(ctx)
	if err != nil {
		return left, err
	}
	isUnused := s.servesOnlyHandOvers() && !slices.Contains(want.Kinds, side.Manifests)
	if isUnused {
		exported, err := b.hasExportedElsewhere(ctx, s.leases)
		if err != nil {
			return left, err
		}
		isUnused = !exported
	}
	if !isUnused && len(s.copies()) == 0 {
		return left, nil
	}

	series := slices.Compact(append([]string{b.name}, s.series()...))
	running, err := b.findExporters(ctx, log, series)
	if err != nil || running.handOver {
		return left, err
	}
	left.copies = s.copies()
	if isUnused && !running.withArtifacts {
		isMissing := func(k side.Kind) bool { return s.streams[k] == nil }
		left.kinds = slices.DeleteFunc(slices.Clone(artifactKinds), isMissing)
	}
	return left, nil
}

// checkHandOvers adds a note if hand-overs have left something. r must have the findings about the side buckets.
func (b *Bucket) checkHandOvers(ctx context.Context, r *Report, data *jetstream.StreamInfo, want Wanted) {
	manifests := r.stream(side.Manifests.Stream(b.name))
	if manifests.State != Present || manifests.Keys == 0 {
		return
	}
	left, err := b.findHandOverRemains(ctx, data.Created, want)
	if err != nil && !errors.Is(err, nats.ErrPermissionViolation) {
		r.add(b.unchecked(manifests.Name, handOverTopic, err))
	}
	if len(left.copies)+len(left.kinds) == 0 {
		return
	}

	f := Finding{Level: Note, Subject: manifests.Name, Topic: handOverTopic}
	f.Hint = "once no node of that release runs, run: " + b.fixCommand()
	what := fmt.Sprintf("copies of their stores (%d) in the side buckets of artifacts", len(left.copies))
	if len(left.kinds) > 0 {
		var names []string
		for _, k := range left.kinds {
			names = append(names, k.Stream(b.name))
		}
		what = "the streams " + strings.Join(names, ", ")
		f.Hint += "; to keep the streams for fold.Artifacts, add --with artifacts"
		for i := range r.Findings {
			if slices.Contains(names, r.Findings[i].Subject) { // their removal mends it
				r.Findings[i].mend = nil
			}
		}
	}
	f.Text = "nodes of an earlier release have left " + what + ", by which they handed rows to new nodes"
	f.done = saying("removed %s, which nodes of an earlier release had left", what)
	f.mend = func(ctx context.Context) error { return b.removeHandOverRemains(ctx, data.Created, want) }
	r.add(f)
}

// removeHandOverRemains looks again first, since other fixes may have taken long.
func (b *Bucket) removeHandOverRemains(ctx context.Context, log time.Time, want Wanted) error {
	left, err := b.findHandOverRemains(ctx, log, want)
	if err != nil {
		return b.advised(err)
	}
	if len(left.kinds) == 0 {
		return b.removeCopies(ctx, left.copies)
	}
	for _, k := range left.kinds {
		if err := b.sides().Remove(ctx, k); err != nil && !errors.Is(err, side.ErrMissing) {
			return b.advised(err)
		}
	}
	return nil
}

// removeCopies leaves the pointers, which must never move back.
func (b *Bucket) removeCopies(ctx context.Context, copies []handOver) error {
	store, err := natsstore.Open(b.js, side.Manifests.Bucket(b.name), objects.Options{})
	if err != nil {
		return err
	}
	for _, h := range copies {
		if err := removeCopy(ctx, store, h); errors.Is(err, objects.ErrDenied) {
			return &hinted{err, b.roleAdvice(natsperm.Owner + "," + natsperm.Exporter)}
		} else if err != nil {
			return err
		}
	}
	return nil
}

func removeCopy(ctx context.Context, store objects.Store, h handOver) error {
	for _, key := range []string{h.manifest(), h.payload()} {
		if err := store.Delete(ctx, key); err != nil {
			return err
		}
		// Its node may have been killed during the upload.
		if err := store.CleanUploads(ctx, key, 0); err != nil && !errors.Is(err, objects.ErrNoBucket) {
			return err
		}
	}
	return store.Delete(ctx, h.mark())
}
