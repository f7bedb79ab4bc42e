package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// defaults returns the settings of a new bucket for which no flag is given.
func defaults() config {
	return config{Replicas: 1, MaxMsgsPerSubject: 1, Discard: jetstream.DiscardNew}
}

// MirrorOf names the origin of a mirror. domain is "" for the mirror's own.
func MirrorOf(bucket, domain string) *jetstream.StreamSource {
	m := &jetstream.StreamSource{Name: "KV_" + bucket}
	if domain != "" {
		m.External = &jetstream.ExternalStream{APIPrefix: "$JS." + domain + ".API"}
	}
	return m
}

// plan is what Create has to do.
type plan struct {
	// data are the settings of the data bucket, and isNew is true if it is absent.
	data  *config
	isNew bool
	// root is the bucket that takes its writes. It is nil if no side bucket of that one is wanted.
	root    *Bucket
	missing []sidebucket.Kind
}

// Create creates what is missing of the bucket and the wanted side buckets. mirror is nil unless the bucket is to be one.
// It returns an error if an existing bucket lacks a wanted setting. The error names the streams that it has created.
func (b *Bucket) Create(ctx context.Context, want Wanted, mirror *jetstream.StreamSource) (*Report, error) {
	p, err := b.plan(ctx, want, mirror)
	if err != nil {
		return nil, fmt.Errorf("nothing was created: %w", err)
	}
	created, err := b.carryOut(ctx, p, want)
	if err == nil && mirror != nil {
		err = b.awaitCopy(ctx, p.data.Mirror)
	}
	var r *Report
	if err == nil {
		r, err = b.Check(ctx, want)
	}
	switch {
	case err != nil && len(created) > 0:
		hint := strings.TrimPrefix(failure.Hint(err)+"; running this command again creates the rest", "; ")
		if p.isNew {
			hint += "; to start afresh, run: " + b.command("remove")
		}
		return nil, refuse(hint, "the set-up is incomplete after creating %s: %w", strings.Join(created, ", "), err)
	case err != nil:
		return nil, err
	}
	if p.isNew && hasLimit(p.data) {
		r.add(b.finding(Note, "eviction", kept.ChoiceHint, evictsText))
	}
	r.recordCreation(created, want.Kinds)
	return r, nil
}

// recordCreation turns the report of a check into that of Create. Only the settings of the wanted streams decide whether
// it is OK, so that a script which runs Create at each start does not fail for a server that is down.
func (r *Report) recordCreation(created []string, kinds []sidebucket.Kind) {
	var wanted []string
	for i, s := range r.Streams {
		if s.State == Present && slices.Contains(created, s.Name) {
			r.Streams[i].State = Created
		}
		if s.Feature == dataFeature || slices.Contains(featuresOf(kinds), s.Feature) {
			wanted = append(wanted, s.Name)
		}
	}
	r.OK = !slices.ContainsFunc(r.Findings, func(f Finding) bool {
		fails := f.Level == Problem || f.Level == Unchecked && f.Topic != "origin"
		isOfSettings := f.Topic != "servers" && f.Topic != "full" && f.Topic != fallbackTopic
		return fails && slices.Contains(wanted, f.Subject) && isOfSettings
	})
}

// plan finds out what is missing, and returns an error if it is known that this can't be created.
func (b *Bucket) plan(ctx context.Context, want Wanted, mirror *jetstream.StreamSource) (*plan, error) {
	info, err := b.info(ctx)
	if err != nil {
		return nil, b.advised(err)
	}
	if version := b.serverVersion(info); before(version, 10, 0) {
		return nil, refuse(upgrade, "%s", versionFindings(version)[0].Text)
	}
	if err := b.checkNotSide(info); err != nil {
		return nil, err
	}
	p := &plan{isNew: info == nil}
	switch {
	case info != nil:
		p.data, err = &info.Config, b.matches(info, want.Settings, mirror)
	case mirror != nil:
		p.data, err = b.planMirror(ctx, want.Settings, mirror)
	default:
		p.data = want.Settings.over(defaults())
	}
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(want.Kinds, func(k sidebucket.Kind) bool { return b.home(k, nil) == nil }) {
		var settings *config
		if p.root, settings, err = b.root(ctx, p.data); err != nil {
			return nil, err
		}
		if p.root != b {
			atRoot := slices.DeleteFunc(slices.Clone(want.Kinds), func(k sidebucket.Kind) bool { return b.home(k, p.root) == b })
			if p.missing, err = p.root.planSides(ctx, atRoot, settings, false); err != nil {
				return nil, err
			}
		}
	}
	beside := slices.DeleteFunc(slices.Clone(want.Kinds), func(k sidebucket.Kind) bool { return b.home(k, p.root) != b })
	missing, err := b.planSides(ctx, beside, p.data, p.isNew)
	p.missing = append(p.missing, missing...)
	return p, err
}

// matches returns an error unless an existing bucket has the settings, and is the mirror if that is not nil.
func (b *Bucket) matches(info *jetstream.StreamInfo, want Settings, mirror *jetstream.StreamSource) error {
	have, to := &info.Config, want.over(info.Config)
	if m := have.Mirror; mirror != nil && (m == nil || m.Name != mirror.Name || apiOf(m) != apiOf(mirror)) {
		return refuse("check that --server names the site, or use another name", "%v exists, and is no mirror of that origin", b)
	}
	differ := differing(have, to)
	if len(differ) == 0 {
		return nil
	}
	hint := "to change it, run: " + b.fixCommand(flags(differ, to))
	for _, f := range b.wantedFindings(info, Wanted{Settings: want}) {
		if f.mend == nil {
			hint = f.Hint
		}
	}
	if suitsCreateKeyValue(have) && hasFlag(hint, fixFlag) {
		hint = beforeChange + hint
	}
	if jsapi.EditChangesCreated(info) && hasFlag(hint, fixFlag) {
		hint = confirming(hint)
	}
	return refuse(hint, "%v exists with %s, not %s", b, flags(differ, have), flags(differ, to))
}

func (b *Bucket) planMirror(ctx context.Context, want Settings, mirror *jetstream.StreamSource) (*config, error) {
	source, origin, err := b.origin(ctx, mirror)
	if err == nil {
		err = b.admitMirror(ctx, source, origin)
	}
	if err != nil {
		return nil, err
	}
	c := want.over(b.mirrorConfig(mirror, &origin.Config))
	const hint = "leave that flag out; a mirror takes the setting from its origin"
	switch version := b.serverVersion(nil); {
	case c.SubjectDeleteMarkerTTL > 0 || c.AllowAtomicPublish:
		return nil, refuse(hint, "a mirror can't have --marker-ttl or --batches")
	case c.AllowMsgTTL && b.domain() == "" && before(version, 11, 0):
		return nil, refuse(upgrade, "the mirror would keep expired rows, since nats-server %s has no TTLs", version)
	case c.MaxBytes > 0 && c.MaxBytes < int64(origin.State.Bytes):
		return nil, refuse("give a larger --max-bytes", "the origin holds %s, which is more than %s", size(origin.State.Bytes), size(c.MaxBytes))
	}
	for _, f := range b.mirrorFindings(c, &origin.Config) {
		if f.Level == Problem {
			return nil, refuse(hint, "with these flags, %s", f.Text)
		}
	}
	return c, nil
}

// planSides returns the wanted side buckets that are missing. It checks that the account has room for them, and for the
// data bucket if that is new.
func (b *Bucket) planSides(ctx context.Context, kinds []sidebucket.Kind, data *config, isNew bool) (missing []sidebucket.Kind, err error) {
	var known []Stream
	for _, k := range kinds {
		if err := ValidateName(k.Stream(b.name)[len("KV_"):]); err != nil {
			return nil, refuse("use a shorter name, or --with none", "the side bucket for %s: %w", k.Purpose(), err)
		}
		switch s, _, err := b.find(ctx, k); s.State {
		case Absent:
			missing = append(missing, k)
		case Present:
			known = append(known, s)
		case Foreign:
			return nil, &hinted{err, fmt.Sprintf("give --with without %s; or %s", k.Feature(), failure.Hint(err))}
		default:
			return nil, b.advised(err)
		}
	}
	newData := data
	if !isNew {
		newData, known = nil, append(known, b.describe(b.stream, dataFeature, &jetstream.StreamInfo{Config: *data}))
	}
	room, err := b.room(ctx, data, known)
	switch {
	case errors.Is(err, nats.ErrPermissionViolation): // the server decides, and the report says that it was not checked
		return missing, nil
	case err != nil:
		return nil, err
	}
	return missing, room.admit(newData, missing)
}

// carryOut returns the streams that it has created, also with an error.
func (b *Bucket) carryOut(ctx context.Context, p *plan, want Wanted) (created []string, err error) {
	if p.isNew {
		if err := b.createData(ctx, p.data, want.Settings); err != nil {
			return nil, err
		}
		created = append(created, b.stream)
	}
	var early map[sidebucket.Kind]error
	if len(p.missing) > 1 && b.lacksAReplica(ctx) {
		b.hasWaited = p.isNew && p.data.Mirror == nil
		early = b.createTogether(ctx, p)
	}
	for _, k := range want.Kinds {
		switch home := b.home(k, p.root); {
		case slices.Contains(p.missing, k):
			failed, tried := early[k]
			if !tried && err != nil {
				continue
			} else if !tried {
				failed = home.createSide(ctx, k)
			}
			if failed == nil {
				created = append(created, k.Stream(home.name))
			}
			err = cmp.Or(err, failed)
		case err == nil && p.isNew && home == b: // it is left from an earlier bucket of this name
			_ = b.sides().Maintain(ctx, k) // the check afterwards reports what is still wrong
		}
	}
	return created, err
}

// lacksAReplica reports whether one of the bucket's servers is down or behind.
func (b *Bucket) lacksAReplica(ctx context.Context) bool {
	info, _ := b.info(ctx) // creating a side bucket reports the error
	isMissing := func(r *jetstream.PeerInfo) bool { return !r.Current }
	return info != nil && info.Cluster != nil && slices.ContainsFunc(info.Cluster.Replicas, isMissing)
}

// createTogether creates missing side buckets at once, and returns their results. A cluster may choose a dead server to
// lead a new stream, and each such stream then waits for an election. It leaves out the object store, whose size
// depends on what the others have reserved.
func (b *Bucket) createTogether(ctx context.Context, p *plan) map[sidebucket.Kind]error {
	results := map[sidebucket.Kind]error{}
	var mu sync.Mutex
	var creating sync.WaitGroup
	for _, k := range p.missing {
		if k == sidebucket.Files {
			continue
		}
		creating.Go(func() {
			err := b.home(k, p.root).createSide(ctx, k)
			mu.Lock()
			defer mu.Unlock()
			results[k] = err
		})
	}
	creating.Wait()
	return results
}

func (b *Bucket) createSide(ctx context.Context, k sidebucket.Kind) error {
	_, err := b.sides().Ensure(ctx, k)
	if errors.Is(err, nats.ErrPermissionViolation) {
		return b.advised(err)
	}
	return err
}

func (b *Bucket) createData(ctx context.Context, c *config, want Settings) (err error) {
	if c.Mirror != nil {
		err = b.createMirror(ctx, *c, want)
	} else if want, err = fitCluster(b.clusterVersions(ctx), c, want); err == nil {
		_, err = natskv.Open(ctx, b.js, b.name, bucketConfig(c, want))
	}
	if err == nil {
		return nil
	}
	hint := cmp.Or(b.advice(err), "to see whether the bucket exists, run: "+b.command("check"))
	if unsupported, ok := errors.AsType[*kv.UnsupportedError](err); ok { // its own hint is for Go programs
		hint = "leave that flag out, or " + upgrade
		if unsupported.Setting == "MaxBytes" {
			hint = "give a size limit, such as --max-bytes 10MB"
		}
	}
	if errors.As(err, new(*jsapi.ServerDownError)) { // so is this one's
		hint = "start that server, and run the command again; or, for a bucket that is unavailable " +
			"while its only server is down, add --replicas 1"
	}
	return &hinted{err, hint}
}

func (b *Bucket) createMirror(ctx context.Context, c config, want Settings) error {
	create := func(c config) error {
		err := b.request(ctx, "STREAM.CREATE."+b.stream, c, nil)
		if hasCode(err, codeConsumerLimit) { // the site's account has a lower limit than the origin
			c.MaxConsumers = -1
			err = b.request(ctx, "STREAM.CREATE."+b.stream, c, nil)
		}
		return err
	}
	account := func() (*jetstream.AccountInfo, error) {
		var info jetstream.AccountInfo
		return &info, b.request(ctx, "INFO", nil, &info)
	}

	refusal := func(err error) *jetstream.APIError {
		e, _ := errors.AsType[*jetstream.APIError](err)
		return e
	}

	var err error
	if nc := b.js.Conn(); want["replicas"] == "" && jsapi.SuitsReplicas(nc, c.Storage, account) {
		err = jsapi.Creation{Conn: nc, Prefix: jsapi.Prefix(b.js), Create: create, Refusal: refusal}.Run(ctx, c)
	} else {
		err = create(c)
	}
	if err != nil {
		return fmt.Errorf("create %v: %w", b, err)
	}
	return b.await(ctx, "the mirror's replicas", hasQuorum)
}

// bucketConfig returns c as package natskv takes it, so that the command and fold.CreateBucket make the same bucket.
func bucketConfig(c *config, want Settings) natskv.BucketConfig {
	switches := map[string]natskv.Switch{"true": natskv.Required, "false": natskv.Off}
	replicas := c.Replicas
	if want["replicas"] == "" { // as many as there is room for
		replicas = 0
	}
	return natskv.BucketConfig{
		Storage: c.Storage, Replicas: replicas, Placement: c.Placement,
		History: int(c.MaxMsgsPerSubject), MaxAge: c.MaxAge, MarkerTTL: c.SubjectDeleteMarkerTTL,
		MaxBytes: max(c.MaxBytes, 0), MaxValueSize: max(c.MaxMsgSize, 0), DiscardOld: c.Discard == jetstream.DiscardOld,
		MessageTTL: switches[want["ttls"]], AtomicPublish: switches[want["batches"]],
	}
}
