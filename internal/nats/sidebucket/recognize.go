package sidebucket

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// A side bucket is recognised by its description. Those of earlier releases, and those that an operator made by hand, lack
// it, and are recognised by a sample of their contents.
const sampledKeys, sampledValues = 256, 8

// mostListed is the number of keys that a server lists in one answer.
const mostListed = 100_000

// Describes reports whether a stream's description is that of a side bucket.
func Describes(description string) bool {
	return slices.ContainsFunc(specs[:], func(s spec) bool { return strings.HasPrefix(description, s.description) })
}

// recognize reports whether a stream is proven to be the side bucket. It returns ErrForeign if it is something else.
func (s *Set) recognize(ctx context.Context, k Kind, info *jetstream.StreamInfo) (proven bool, err error) {
	c := &info.Config
	switch {
	case strings.HasPrefix(c.Description, specs[k].description):
		return true, nil
	case c.Mirror != nil || len(c.Sources) > 0:
		return false, s.foreign(k, "it copies another stream")
	case info.State.Msgs > 0:
		if known, proven, err := s.sample(ctx, k, info); known || err != nil {
			return proven, err
		}
	}
	return s.recognizeEmpty(ctx, k, c)
}

// recognizeEmpty judges a bucket without values by its settings.
func (s *Set) recognizeEmpty(ctx context.Context, k Kind, c *jetstream.StreamConfig) (proven bool, err error) {
	switch {
	case c.Description != "":
		return false, s.foreign(k, "it has another description")
	case k != Files && c.MaxMsgsPerSubject != 1, c.AllowAtomicPublish:
		return false, s.foreign(k, "it has a history or atomic batches, as a bucket of rows does")
	case (k == Permit || k == Turns) && c.MaxBytes == k.MaxBytes(): // as earlier releases made them
		return true, nil
	case k == Roster || k == Permit: // no release has asked operators to make these by hand
		return false, s.foreign(k, "fold did not create it")
	case k == Files || k == Turns: // small artifacts use neither
		manifests, err := s.Find(ctx, Manifests)
		if errors.Is(err, ErrMissing) || errors.Is(err, ErrForeign) {
			return false, nil
		}
		// If this release made the manifests' bucket, it was not made together with this one.
		return manifests.Proven && manifests.Info.Config.Description == "", err
	}
	return false, nil
}

// sample reads some keys and values. known is false if it found only delete markers.
func (s *Set) sample(ctx context.Context, k Kind, info *jetstream.StreamInfo) (known, proven bool, err error) {
	prefix := "$KV." + s.bucket(k) + "."
	filter, offset := ">", max(int64(info.State.NumSubjects)-sampledKeys, 0)
	if k == Files {
		prefix = "$O." + s.bucket(k) + ".M."
		filter, offset = prefix+"*", offset/2 // each object has a subject for its chunks too
	}
	values := sampledValues
	if s.readsAll {
		if info.State.NumSubjects > mostListed {
			return true, false, s.foreign(k, "it has too many keys to check them all")
		}
		offset, values = 0, mostListed
	}
	listed, err := s.info(ctx, s.stream(k), map[string]any{"subjects_filter": filter, "offset": offset})
	if err != nil {
		return false, false, err
	}
	if listed == nil {
		return false, false, s.missing(k)
	}
	// Keys of another form come first. They count only if they have a value, so that deleting a stray key is enough.
	var odd, usual []string
	for _, subject := range slices.Sorted(maps.Keys(listed.State.Subjects)) {
		if k.hasKey(strings.TrimPrefix(subject, prefix)) {
			usual = append(usual, subject)
		} else {
			odd = append(odd, subject)
		}
	}
	const why = "it has a key that fold did not write"
	if len(odd) > sampledValues {
		return true, false, s.foreign(k, why)
	}
	for _, subject := range slices.Concat(odd, spread(usual, values)) {
		m, err := s.message(ctx, s.stream(k), map[string]any{"last_by_subj": subject})
		switch {
		case errors.Is(err, nats.ErrPermissionViolation) && len(odd) == 0:
			return true, false, nil
		case err != nil:
			return false, false, err
		case len(m.Data) == 0 && (m.Seq == 0 || len(m.Header) > 0): // removed since, or a marker
		case slices.Contains(odd, subject) || !k.hasValue(m.Data):
			return true, false, s.foreign(k, why)
		default:
			proven = true
		}
	}
	return proven, proven, nil
}

// spread returns at most n evenly spaced elements.
func spread(all []string, n int) (some []string) {
	n = min(n, len(all))
	for i := range n {
		some = append(some, all[i*len(all)/n])
	}
	return some
}

var (
	heartbeatKey   = regexp.MustCompile(`^(leader$|session\.|cleaner\.)`)
	heartbeatValue = regexp.MustCompile(`^(live|ended|([a-z]+-\d+-)?[A-Z2-7]{10,}( ended)?)$`)
	objectName     = regexp.MustCompile(`@[A-Z2-7]{26}$`)
)

// hasKey reports whether fold writes keys of this form to the side bucket.
func (k Kind) hasKey(key string) bool {
	switch k {
	case Heartbeats:
		return heartbeatKey.MatchString(key)
	case Permit:
		return key == "adopt-log"
	case Turns:
		return strings.HasPrefix(key, "download.")
	case Files:
		name, err := base64.URLEncoding.DecodeString(key)
		return err == nil && objectName.Match(name)
	}
	return true // nodes and leases have any name
}

// hasValue reports whether fold writes values of this form to the side bucket.
func (k Kind) hasValue(value []byte) bool {
	var members map[string]json.RawMessage
	_ = json.Unmarshal(value, &members) // any other value has none
	has := func(names ...string) bool {
		return !slices.ContainsFunc(names, func(name string) bool { return members[name] == nil })
	}
	lease := has("holder_id", "expires_at_unix")
	switch k {
	case Roster:
		return has("name", "instance", "version")
	case Heartbeats:
		return heartbeatValue.Match(value)
	case Permit:
		return has("format", "to_log")
	case Turns:
		return lease
	case Manifests:
		return lease || has("size", "data") || has("size", "object") || string(value) == `{"size":0}`
	}
	return has("nuid")
}
