package projection

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/row/vocabulary"
	"github.com/typedfold/fold/runtime/store"
)

// metaOrigin holds an origin as JSON.
const metaOrigin = "origin"

// origin records how the rows of a store were computed, so that another release can tell whether it would compute the same.
type origin struct {
	// Version is that of the rows. It differs if an earlier version of fold has rebuilt them and left this record.
	Version string `json:"version"`
	// Meanings are those of the vocabulary with which the records were read.
	Meanings map[string]string `json:"meanings,omitempty"`
	// Codecs has the codecs in which each table's rows were written, and Rules the digest of its rules.
	Codecs map[string][]string `json:"codecs,omitempty"`
	Rules  map[string]string   `json:"rules,omitempty"`
	// Doubt is a reason for a rebuild that the rest of the store does not show.
	Doubt string `json:"doubt,omitempty"`
	Unread
}

// Unread describes what a release could not read of some records.
type Unread struct {
	// Events are the unknown words that count as kinds of events, and Details the others.
	Events  []Sighting `json:"events,omitempty"`
	Details []Sighting `json:"details,omitempty"`
	// Undecodable is true if a record was set aside that has no unknown word and still does not decode.
	Undecodable bool `json:"undecodable,omitempty"`
	// Through is the revision up to which this covers the records that were set aside.
	Through uint64 `json:"through,omitempty"`
}

// Sighting is an unknown word, with the number of the first record that has it.
type Sighting struct {
	vocabulary.Word
	Record uint64 `json:"record"`
}

// These limit what records of arbitrary content can add to an origin.
const (
	maxSightings = 256
	maxWordBytes = 512
)

func addSightings(to []Sighting, more ...Sighting) []Sighting {
	for _, s := range more {
		s.Name = strings.ToValidUTF8(s.Name[:min(len(s.Name), maxWordBytes)], "")
		if len(to) < maxSightings && !slices.ContainsFunc(to, func(have Sighting) bool { return have.Word == s.Word }) {
			to = append(to, s)
		}
	}
	return to
}

// Add notes the unknown words of a record. wrote is true if it has changed a row, and skipped if it was set aside as unreadable.
func (u *Unread) Add(revision uint64, words []vocabulary.Unknown, wrote, skipped bool) {
	for _, w := range words {
		list := &u.Details
		if w.IsEvent(wrote) {
			list = &u.Events
		}
		*list = addSightings(*list, Sighting{w.Word, revision - 1})
	}
	if skipped {
		u.Undecodable = u.Undecodable || len(words) == 0
		u.Through = revision
	}
}

func (u *Unread) isEmpty() bool { return len(u.Events)+len(u.Details) == 0 && u.Through == 0 }

func (u *Unread) merge(more *Unread) {
	u.Events = addSightings(u.Events, more.Events...)
	u.Details = addSightings(u.Details, more.Details...)
	u.Undecodable = u.Undecodable || more.Undecodable
	u.Through = max(u.Through, more.Through)
}

func storedOrigin(g store.Getter) (*origin, error) {
	version, _, err1 := VersionOf(g)
	text, err2 := store.Meta(g, metaOrigin)
	if err := cmp.Or(err1, err2); err != nil {
		return nil, err
	}
	o := new(origin)
	if text != nil {
		if err := json.Unmarshal(text, o); err != nil {
			return nil, fmt.Errorf("%w: the record %s: %w", store.ErrCorrupt, metaOrigin, err)
		}
	}
	if o.Version != version {
		o = &origin{Version: version}
	}
	return o, nil
}

// appendOps appends the op that stores o, unless g has the same.
func (o *origin) appendOps(ops []store.Op, g store.Getter) ([]store.Op, error) {
	text, err1 := json.Marshal(o)
	stored, err2 := store.Meta(g, metaOrigin)
	if err := cmp.Or(err1, err2); err != nil || bytes.Equal(text, stored) {
		return ops, err
	}
	return append(ops, store.Op{Key: store.MetaKey(metaOrigin), Value: text}), nil
}

// save commits o to s, unless that has the same.
func (o *origin) save(ctx context.Context, s store.Store) error {
	ops, err := o.appendOps(nil, s)
	if err != nil || len(ops) == 0 {
		return err
	}
	return s.Apply(ctx, &store.Batch{Ops: ops}, s.Cursor())
}

func (o *origin) addCodec(table, codec string) {
	if o.Codecs == nil {
		o.Codecs = map[string][]string{}
	}
	if !slices.Contains(o.Codecs[table], codec) {
		o.Codecs[table] = append(o.Codecs[table], codec)
	}
}

// SetAsideKey returns the store key of the rejection of a record.
func SetAsideKey(revision uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{byte(SpaceSetAside)}, revision)
}

// unknownEventReason matches the stored reason of an unknown event, and captures its field's number or name.
var unknownEventReason = regexp.MustCompile(`^the event is not in the schema: unknown (?:field number |field "|name ")([^"]+)`)

// originOf returns the origin of the rows in g. Earlier versions of fold keep none, so it adds the records that they have skipped.
func (r *Release) originOf(ctx context.Context, g store.Getter) (*origin, error) {
	o, err := storedOrigin(g)
	if err != nil {
		return nil, err
	}
	later := store.IterOptions{Lower: SetAsideKey(o.Through + 1), Upper: store.PrefixEnd([]byte{byte(SpaceSetAside)})}
	return o, store.Each(ctx, g, later, func(it store.Iterator) (bool, error) {
		rejection, err := it.Value()
		if err != nil {
			return false, err
		}
		o.Through = binary.BigEndian.Uint64(it.Key()[1:])
		reason, skipped := r.Skipped(rejection)
		if !skipped {
			if o.Meanings == nil { // apply may have rejected it for an unknown event
				o.Doubt = "an earlier version of fold has set aside records"
			}
			return true, nil
		}
		o.Doubt = "an earlier version of fold has set aside records that it could not read"
		if match := unknownEventReason.FindStringSubmatch(reason); match != nil {
			o.Events = addSightings(o.Events, Sighting{r.Words.RecordField(match[1]), o.Through - 1})
		} else {
			o.Undecodable = true
		}
		return true, nil
	})
}
