package fold

import (
	"context"
	"fmt"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/projection"
	"github.com/typedfold/fold/internal/row/migrate"
	"github.com/typedfold/fold/internal/row/vocabulary"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
)

// ErrUnknownEvent matches the error of [Decide] on a node whose schema lacks the event of some record. Nothing was appended.
// A binary record is such an event too if the schema gives one of its fields another wire type.
var ErrUnknownEvent = projection.ErrUnknownEvent

func (b *ProjectionBuilder) newRelease() *projection.Release {
	r := &projection.Release{
		Words:      vocabulary.Of(b.codec.Message.Descriptor(), b.codec.Schema.Codec == foldv1.Codec_CODEC_PROTOJSON),
		HasSecrets: b.codec.HasSecrets(),
		Loses:      b.loses,
		Skipped:    skippedReason,
	}
	for _, t := range b.b.tables {
		r.Tables = append(r.Tables, t.Table)
	}
	return r
}

// loses implements projection.Release.Loses. apply reads a row whose only fault is a pattern.
func (b *ProjectionBuilder) loses(u *kv.Update) bool {
	for _, t := range b.b.tables {
		if t.Schema.Matches(u.Key) && t.owns(u.Key) {
			_, rej := t.parse(u, t.newKey())
			return rej != nil && !rej.forPattern()
		}
	}
	return false
}

// skippedReason implements projection.Release.Skipped.
func skippedReason(rejection []byte) (string, bool) {
	rej, err := parseRejection(rejection)
	if err != nil || rej.Code != ValueDecode {
		return "", false
	}
	return fmt.Sprint(rej.Err), true
}

// noteRefolds records the schema changes that call for a rebuild. It must precede the migration of the store.
func (b *ProjectionBuilder) noteRefolds(ctx context.Context, in *Builder) error {
	labels, err := layout.ReadLabels(in.store)
	if err != nil || labels.Bucket != in.name { // the store is new, or checkStore refuses it
		return err
	}
	refolds, err := migrate.Refolds(ctx, in.store, migrationTables(in.tables))
	if err != nil {
		return err
	}
	return b.release.NoteRefolds(ctx, in.store, refolds)
}

func findWrongRows(s *inspection) {
	if s.WrongRows != "" {
		s.add("the node is ready once it has rebuilt its rows from the stream or an artifact", "%s", s.WrongRows)
	}
}

func findUnknownEvent(s *inspection) {
	if s.UnknownEvent != "" {
		s.add(projection.UnknownEventHint(s.UnknownEvent), "Decide fails, since %s", s.UnknownEvent)
	}
}
