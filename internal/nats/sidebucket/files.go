package sidebucket

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/sys/task"
)

// codeLimitRequired is the refusal of a stream without max_bytes.
const codeLimitRequired = 10113

// budget returns the budget of the object store files, which may be nil. If the user may not read the account's limits, known
// is false and the budget has none.
func (s *Set) budget(ctx context.Context, data, files *jetstream.StreamInfo) (b budget, known bool, err error) {
	b = budget{hold: Unlimited, most: Unlimited, share: Unlimited}
	if denied := s.accountDenied.Load(); denied != nil && time.Since(*denied) < task.DeniedPause {
		return b, false, nil
	}
	var account jetstream.AccountInfo
	switch err := s.api.Request(ctx, "INFO", nil, &account); {
	case errors.Is(err, nats.ErrPermissionViolation):
		s.accountDenied.Store(new(time.Now()))
		return b, false, nil
	case errors.Is(err, nats.ErrNoResponders): // the user's account does not import it
		return b, false, nil
	case err != nil:
		return b, false, fmt.Errorf("read the account's limits: %w", err)
	}
	return budgetOf(&account, data, files), true, nil
}

// filesConfig returns the settings of a new object store. In an account without limits it has no size limit: servers would
// reserve their disks for one, and nodes that may not raise it would stop exporting as their rows grow.
func (s *Set) filesConfig(ctx context.Context, data *jetstream.StreamInfo) (jetstream.StreamConfig, error) {
	c := s.config(Files, &data.Config)
	c.SubjectTransform = s.uploads(data)
	c.Subjects = append(c.Subjects, c.SubjectTransform.Source)
	b, _, err := s.budget(ctx, data, nil)
	c.MaxBytes = -1
	if b.needsLimit {
		c.MaxBytes = max(b.first(data, 0), leastStore)
	}
	return c, err
}

// uploads returns subjects that only this object store receives, and their mapping to the usual ones. Those cross leaf
// nodes, so that each domain with a store of this name would keep a copy. A mirror was created at another time than its origin.
func (s *Set) uploads(data *jetstream.StreamInfo) *jetstream.SubjectTransformConfig {
	prefix := "$O." + s.bucket(Files) + "."
	return &jetstream.SubjectTransformConfig{Source: fmt.Sprintf("%sU%x.>", prefix, data.Created.UnixNano()), Destination: prefix + ">"}
}

// createFiles creates the object store. Servers have limits that a client can't read, so it asks for less after a refusal.
func (s *Set) createFiles(ctx context.Context, data *jetstream.StreamInfo) (Found, error) {
	c, err := s.filesConfig(ctx, data)
	if err != nil {
		return Found{}, err
	}
	for {
		found, err := s.create(ctx, Files, &c, data)
		switch limit := limitOf(err); {
		case hasCode(err, codeLimitRequired) && c.MaxBytes < 0:
			c.MaxBytes = max(data.Config.MaxBytes, smallStore)
		case limit != "" && limit != "max_streams" && c.MaxBytes > leastStore:
			c.MaxBytes = max(c.MaxBytes/4, leastStore)
		default:
			return found, err
		}
	}
}

// filesFindings returns the findings that only the object store has. They are to be mended before the others.
func (s *Set) filesFindings(ctx context.Context, files, data *jetstream.StreamInfo) (all []Finding, err error) {
	c, used := &files.Config, int64(files.State.Bytes)
	if c.SubjectTransform == nil {
		own := s.uploads(data)
		subjects := slices.Compact(append(slices.Clone(c.Subjects), own.Source))
		all = append(all, Finding{
			Setting: "subject_transform", Text: "uploads to stream " + c.Name + " also reach stores of that name across leaf nodes", Minor: true,
			Done: "gave stream " + c.Name + " subjects of its own for uploads",
			want: settings{"subject_transform": own, "subjects": subjects},
		})
	}
	scales := replicasOf(files) != replicasOf(data)
	if c.MaxBytes > 0 && used <= c.MaxBytes/2 && !scales {
		return all, nil
	}
	b, known, err := s.budget(ctx, data, files)
	if !known {
		return all, err
	}
	f, want := Finding{Setting: "max_bytes", Minor: true}, b.first(data, used)
	switch {
	case c.MaxBytes <= 0 && b.needsLimit:
		f.Text = "stream " + c.Name + " has no size limit"
	case c.MaxBytes > b.most && scales:
		f.Text = fmt.Sprintf("stream %s reserves %d bytes, and the account has room for %d with %s", c.Name, c.MaxBytes, b.most, replicasText(data.Config.Replicas))
	case c.MaxBytes >= largeStore && used > c.MaxBytes/2 && 2*used <= b.share/2: // for exporters that may not raise it
		f.Text, want = fmt.Sprintf("stream %s uses over half of its %d bytes", c.Name, c.MaxBytes), 4*used
	default:
		return all, nil
	}
	// A limit below the contents would make the server drop chunks. The exporters remove whole artifacts first.
	if want >= max(used, leastStore) {
		f.want = want
		all = append(all, f)
	}
	return all, nil
}

// Room is the room in the object store, in bytes.
type Room struct {
	// Used is what the store holds, and Size what it may hold now. Most is the Size to which it may be enlarged.
	Used, Size, Most int64
	// Crowded is true if no spare artifacts should be kept: the data may need their room, or the store must shrink to get
	// more replicas.
	Crowded bool
	// Unknown is true if the store has no size limit, and the user may not read the account's.
	Unknown bool
	// Now is the server's time.
	Now time.Time

	limit, hold int64
}

// Room returns the room in the object store, or the errors of Check.
func (s *Set) Room(ctx context.Context) (Room, error) {
	found, err := s.Find(ctx, Files)
	if err != nil {
		return Room{}, err
	}
	data, err := s.dataInfo(ctx)
	if err != nil {
		return Room{}, err
	}
	files := found.Info
	b, known, err := s.budget(ctx, data, files)
	if err != nil {
		return Room{}, err
	}
	r := Room{Used: int64(files.State.Bytes), Now: files.TimeStamp, limit: files.Config.MaxBytes, hold: b.hold}
	scales := replicasOf(files) != replicasOf(data)
	r.Crowded = (data.Config.MaxBytes <= 0 || scales) && r.Used > b.most/2
	r.Unknown = !known && r.limit <= 0
	// The budget is for the data bucket's replicas, which the store may not have yet.
	asItIs := func(size int64) int64 { return size * replicasOf(data) / replicasOf(files) }
	switch {
	case r.limit > 0:
		r.Size = min(r.limit, asItIs(b.hold))
	case b.needsLimit:
		r.Size = min(asItIs(b.most), Unlimited)
	default:
		r.Size = Unlimited
	}
	r.Most = r.Size
	if known && found.Proven {
		r.Most = max(r.Size, b.most)
	}
	return r, nil
}

// Enlarge raises the object store's Size to at least need, which must be above r.Size and at most r.Most.
func (s *Set) Enlarge(ctx context.Context, r Room, need int64) error {
	if err := s.update(ctx, s.stream(Files), settings{"max_bytes": min(withMargin(need), r.Most)}); err != nil {
		return fmt.Errorf("enlarge stream %s: %w", s.stream(Files), err)
	}
	return nil
}

// withMargin leaves room for rows to be added.
func withMargin(size int64) int64 { return size + size/4 }

// NoRoom returns the error for an artifact that does not fit beside the bytes that must be kept. It matches ErrNoRoom.
func (s *Set) NoRoom(r Room, artifact, kept int64) error {
	const elsewhere = "keep the artifacts outside NATS, with fold.Artifacts(store)"
	e := &Error{
		Limit: "max_bytes",
		text: fmt.Sprintf("an artifact of %d bytes does not fit into stream %s, which may hold %d bytes and has to keep %d",
			artifact, s.stream(Files), r.Size, kept),
		matches: []error{ErrNoRoom},
	}
	need := artifact + kept
	switch {
	case need <= r.Most:
		e.hint = asOwner + s.resize(Files, min(withMargin(need+artifact), r.Most))
	case r.limit > 0 && r.hold == Unlimited:
		e.hint = elsewhere + "; or, if the account allows it, " + asOwner + s.resize(Files, withMargin(need))
	default:
		e.text += fmt.Sprintf("; the account leaves it at most %d", r.Most)
		e.hint = "raise the account's limits, give the bucket a lower max_bytes, or " + elsewhere + "; to see the limits, run: " + s.command("check")
	}
	return e
}

// NoRoomForManifest is NoRoom for the manifests' bucket, which has the size limit and would have to hold need bytes.
func (s *Set) NoRoomForManifest(limit, need int64) error {
	return &Error{
		Limit:   "max_bytes",
		text:    fmt.Sprintf("stream %s may hold %d bytes, and needs %d for another artifact", s.stream(Manifests), limit, need),
		hint:    asOwner + s.resize(Manifests, 2*need),
		matches: []error{ErrNoRoom},
	}
}

// resize returns the command that sets a side bucket's size limit.
func (s *Set) resize(k Kind, size int64) string {
	command := fmt.Sprintf("nats stream edit %s --max-bytes %d --force", s.stream(k), size)
	if flag := jsapi.Flags(s.prefix); flag != nil {
		command += " " + strings.Replace(flag[0], "--domain", "--js-domain", 1) + " " + flag[1]
	}
	return command
}

// Purge removes a key of a side bucket, and leaves no marker.
func (s *Set) Purge(ctx context.Context, k Kind, key string) error {
	purge := jetstream.StreamPurgeRequest{Subject: "$KV." + s.bucket(k) + "." + key}
	return s.api.Request(ctx, "STREAM.PURGE."+s.stream(k), purge, nil)
}
