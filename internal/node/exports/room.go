package exports

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// abandonAfter is the time after its last write at which an upload counts as abandoned. A write times out well before.
	abandonAfter = 30 * time.Second
	// forgetAfter is the age at which the artifact of a scope without exporters gives way to those of the others.
	forgetAfter = 24 * time.Hour
	// overhead bounds what a stream stores for one message besides its value.
	overhead = 512
	// inline is the size up to which natsstore keeps an object in the manifests' bucket.
	inline = 8 << 10
	// forLeases is the room in that bucket that is kept free, since no round starts without it.
	forLeases = 4 << 10
)

// payloadKey, manifestKey and pointerKey return the keys under which package transport stores an artifact.
func payloadKey(series, name string) string  { return series + ".payloads/" + name + ".tar" }
func manifestKey(series, name string) string { return series + ".manifests/" + name + ".json" }
func pointerKey(series string) string        { return series + ".manifest.json" }

// artifactKey matches them after the bucket's name. It leaves out what users have published under other keys.
var artifactKey = regexp.MustCompile(`^(-[0-9a-f]{12})?\.(?:payloads|manifests)/([0-9a-f]{16}-[0-9a-f]{16})\.(?:tar|json)$`)

// scopePointerKey matches the pointer of a scope after the bucket's name.
var scopePointerKey = regexp.MustCompile(`^(-[0-9a-f]{12})?\.manifest\.json$`)

// usage is the state of a store in NATS.
type usage struct {
	sidebucket.Room
	keysUsed, keysSize int64
}

// short returns the bytes that must be freed before need fits.
func (u usage) short(need space) space {
	return space{u.Used + need.files - u.Size, u.keysUsed + need.keys + forLeases - u.keysSize}
}

func (e *exporter) usage(ctx context.Context) (u usage, err error) {
	keys, err := e.side.Find(ctx, sidebucket.Manifests)
	if err != nil {
		return u, err
	}
	u.keysUsed, u.keysSize = int64(keys.Info.State.Bytes), keys.Info.Config.MaxBytes
	if u.keysSize <= 0 {
		u.keysSize = sidebucket.GrowthLimit
	}
	u.Room, err = e.side.Room(ctx)
	return u, err
}

// spaceFor returns an upper bound of what an artifact takes.
func (e *exporter) spaceFor(m artifact.Manifest) space {
	manifest, chunk := int64(len(m.Bytes())), min(256<<10, max(e.JS.Conn().MaxPayload()/2, 1<<10))
	size := m.PackedSize() + 2*manifest // the pointer is a copy of the manifest
	keys := min(manifest, chunk/4) + min(manifest, inline) + min(m.PackedSize(), inline)
	return space{files: size + (size/chunk+8)*overhead, keys: keys*4/3 + 3*overhead}
}

// makeRoom frees the room for an upload of m. It removes spare artifacts first, then enlarges the store, and gives up the
// newest artifact of a scope only if m fits in no other way, and does fit then.
func (e *exporter) makeRoom(ctx context.Context, m artifact.Manifest) error {
	u, err := e.usage(ctx)
	if err != nil {
		return err
	}
	if u, err = e.cleanUploads(ctx, u); err != nil {
		return err
	}
	need := e.spaceFor(m)
	if !u.short(need).positive() && !u.Unknown {
		return nil
	}
	all, err := e.inventory(ctx, u.Now)
	if err != nil {
		return err
	}
	if u.Unknown { // the account may be small, so hold only the newest and this one
		spares, _ := plan(all, space{files: sidebucket.Unlimited}, spare)
		return e.remove(ctx, spares)
	}
	var left space
	for _, limit := range []worth{spare, forgotten, replaceable, orphaned} {
		if _, left = plan(all, u.short(need), limit); left.positive() {
			if u, err = e.enlarge(ctx, u, left); err != nil {
				return err
			}
		}
		var remove []stored
		if remove, left = plan(all, u.short(need), limit); !left.positive() {
			return e.remove(ctx, remove)
		}
	}
	if left.files > 0 {
		return e.side.NoRoom(u.Room, need.files, max(u.Size+left.files-need.files, 0))
	}
	return e.side.NoRoomForManifest(u.keysSize, u.keysSize+left.keys)
}

// cleanUploads removes the abandoned uploads of all scopes, by the server's clock.
func (e *exporter) cleanUploads(ctx context.Context, u usage) (usage, error) {
	if err := e.store.CleanUploads(ctx, e.Bucket, abandonAfter+time.Since(u.Now)); err != nil {
		return u, err
	}
	return e.usage(ctx)
}

// enlargePause is the time after a failure in which a node does not try to enlarge the store. Most nodes may not.
const enlargePause = time.Minute

// enlarge tries to add the missing room. A failure is no error, since the caller has other ways.
func (e *exporter) enlarge(ctx context.Context, u usage, missing space) (usage, error) {
	if u.Size+missing.files > u.Most || time.Since(e.notEnlarged) < enlargePause {
		return u, nil
	}
	var err error
	if missing.files > 0 {
		err = e.side.Enlarge(ctx, u.Room, u.Size+missing.files)
	}
	if missing.keys > 0 && err == nil {
		err = e.side.Maintain(ctx, sidebucket.Manifests)
	}
	if err != nil {
		e.notEnlarged = time.Now()
	}
	return e.usage(ctx)
}

// trim removes artifacts of at most a worth while the store holds more than it may, as after the data has grown.
func (e *exporter) trim(ctx context.Context, limit worth) error {
	u, err := e.usage(ctx)
	if errors.Is(err, sidebucket.ErrMissing) {
		return nil
	}
	if err != nil || !u.short(space{}).positive() && !u.Crowded {
		return err
	}
	if u, err = e.cleanUploads(ctx, u); err != nil {
		return err
	}
	all, err := e.inventory(ctx, u.Now)
	if err != nil {
		return err
	}
	short := u.short(space{})
	if short.files <= 0 { // the data is not at risk
		limit = spare
		if u.Crowded {
			short.files = u.Used
		}
	}
	remove, _ := plan(all, short, limit)
	return e.remove(ctx, remove)
}

// inventory lists the artifacts of all scopes. now is the server's time.
func (e *exporter) inventory(ctx context.Context, now time.Time) (all []stored, err error) {
	bySeries := map[string]map[string]stored{}
	pointers := map[string]objects.Object{} // by series
	for o, err := range e.store.List(ctx, e.Bucket) {
		if err != nil {
			return nil, err
		}
		if parts := scopePointerKey.FindStringSubmatch(o.Key[len(e.Bucket):]); parts != nil {
			pointers[e.Bucket+parts[1]] = o
		}
		parts := artifactKey.FindStringSubmatch(o.Key[len(e.Bucket):])
		if parts == nil {
			continue
		}
		key, name := e.Bucket+parts[1], parts[2]
		if bySeries[key] == nil {
			bySeries[key] = map[string]stored{}
		}
		a := bySeries[key][name]
		a.series, a.name = key, name
		if o.ModTime.After(a.written) {
			a.written = o.ModTime
		}
		if o.Size > inline {
			a.size.files += o.Size
		} else {
			a.size.keys += o.Size
		}
		bySeries[key][name] = a
	}
	info, err := e.Log.Info(ctx)
	if err != nil {
		return nil, err
	}
	for key, some := range bySeries { // the pointers are read after the listing
		s, err := e.seriesAt(key)
		if err != nil {
			return nil, err
		}
		n, err := e.newest(ctx, s, transport.End(info).Log)
		if err != nil {
			return nil, err
		}
		for _, a := range some {
			a.pointer, a.worth = n.name, e.worthOf(ctx, a, s, n, info, now.Sub(a.written))
			all = append(all, a)
		}
	}
	maps.DeleteFunc(pointers, func(key string, _ objects.Object) bool { return bySeries[key] != nil })
	abandoned, err := e.abandonedPointers(ctx, pointers, info)
	return append(all, abandoned...), err
}

// abandonedPointers takes the pointers of series without artifacts, and returns those that have no exporter either. A server's
// crash can bring back the pointer and the lease of a scope that was removed. They only take room.
func (e *exporter) abandonedPointers(ctx context.Context, pointers map[string]objects.Object, info kv.LogInfo) (all []stored, err error) {
	for key, o := range pointers {
		s, err := e.seriesAt(key)
		if err != nil {
			return nil, err
		}
		n, err := e.newest(ctx, s, transport.End(info).Log)
		if err != nil {
			return nil, err
		}
		a := stored{series: key, name: n.name, pointer: n.name, size: space{keys: o.Size}, written: o.ModTime}
		if a.worth = e.worthOf(ctx, a, s, n, info, forgetAfter); a.worth == forgotten && n.name != "" {
			all = append(all, a)
		}
	}
	return all, nil
}

// worthOf judges an artifact of the series s, whose newest one is n.
func (e *exporter) worthOf(ctx context.Context, a stored, s *series, n newest, info kv.LogInfo, age time.Duration) worth {
	switch {
	case n.unreadable: // a later release may have written the pointer
		return needed
	case a.name != n.name && a.name >= fmt.Sprintf("%016x", n.at.Revision) && age < abandonAfter: // it may be about to be published
		return needed
	case a.name != n.name:
		return spare
	case s.key == e.own.key:
		return replaceable
	}
	offers, err := e.offers(ctx, n.resume.Scope, info)
	hasScope := func(o *kept.Offer) bool { return slices.Equal(o.Prefixes, kept.PrefixesOf(n.resume.Scope)) }
	switch {
	case err != nil, slices.ContainsFunc(offers, hasScope):
		return needed
	case age >= forgetAfter:
		return forgotten
	case !n.restores(info):
		return orphaned
	}
	return needed
}

// remove deletes artifacts, unless their pointer has moved. The pointer of the node's own scope stays, so that it never moves
// back. A node that finds no payload behind it exports another artifact.
func (e *exporter) remove(ctx context.Context, all []stored) error {
	for _, a := range all {
		s, err := e.seriesAt(a.series)
		if err != nil {
			return err
		}
		n, err := e.newest(ctx, s, 0)
		if err != nil {
			return err
		}
		if n.name != a.pointer && (n.name == a.name || a.worth != spare) {
			continue
		}
		keys := []string{manifestKey(a.series, a.name), payloadKey(a.series, a.name)}
		if a.worth == forgotten || a.worth == orphaned {
			keys = append([]string{pointerKey(a.series)}, keys...)
			err = e.side.Purge(ctx, sidebucket.Manifests, leaseKey(s))
		}
		for i := 0; i < len(keys) && err == nil; i++ {
			err = e.store.Delete(ctx, keys[i])
		}
		if err != nil {
			return fmt.Errorf("remove artifact %s: %w", a.name, err)
		}
		if a.worth != spare {
			e.Logger.Info("fold: the newest artifact of a scope was removed for lack of room", "bucket", e.Bucket, "key", a.series, "name", a.name)
		}
	}
	return nil
}
