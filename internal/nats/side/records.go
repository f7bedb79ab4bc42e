package side

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// This file reads and writes the library's own keys in a side bucket, which package natskv refuses to write.

// Record is the value of such a key.
type Record struct {
	Key      string
	Value    []byte
	Revision uint64
}

func (s *Set) subject(k Kind, key string) string { return "$KV." + s.bucket(k) + "." + key }

// Records returns the wanted keys under a prefix of whole tokens. It makes one request, and one for each such key. The
// error matches ErrForeign unless the bucket has its description, since others are recognised by their values.
func (s *Set) Records(ctx context.Context, k Kind, prefix string, wanted func(key string) bool) ([]Record, error) {
	info, err := s.info(ctx, s.stream(k), map[string]any{"subjects_filter": s.subject(k, prefix) + ">"})
	switch {
	case err != nil:
		return nil, err
	case info == nil:
		return nil, s.missing(k)
	case !strings.HasPrefix(info.Config.Description, specs[k].description):
		return nil, s.foreign(k, "it lacks its description")
	}

	var records []Record
	for _, subject := range slices.Sorted(maps.Keys(info.State.Subjects)) {
		key := strings.TrimPrefix(subject, s.subject(k, ""))
		if !wanted(key) {
			continue
		}
		m, err := s.message(ctx, s.stream(k), map[string]any{"last_by_subj": subject})
		if err != nil {
			return nil, err
		}
		if m.Seq != 0 {
			records = append(records, Record{Key: key, Value: m.Data, Revision: m.Seq})
		}
	}
	return records, nil
}

// PutRecord writes a value, provided that the key has the record's revision, or no message if that is 0.
func (s *Set) PutRecord(ctx context.Context, k Kind, r Record) error {
	msg := nats.NewMsg(s.subject(k, r.Key))
	if s.prefix != jetstream.DefaultAPIPrefix {
		msg.Subject = s.prefix + msg.Subject
	}
	msg.Header.Set(jetstream.ExpectedLastSubjSeqHeader, strconv.FormatUint(r.Revision, 10))
	msg.Data = r.Value
	if err := s.api.Exchange(ctx, msg, nil); err != nil {
		return fmt.Errorf("write key %q of bucket %q: %w", r.Key, s.bucket(k), err)
	}
	return nil
}

// RemoveRecord removes a record, unless its key has been written since.
func (s *Set) RemoveRecord(ctx context.Context, k Kind, r Record) error {
	purge := jetstream.StreamPurgeRequest{Subject: s.subject(k, r.Key), Sequence: r.Revision + 1}
	if err := s.api.Request(ctx, "STREAM.PURGE."+s.stream(k), purge, nil); err != nil {
		return fmt.Errorf("remove key %q of bucket %q: %w", r.Key, s.bucket(k), err)
	}
	return nil
}

// maxMirrors limits a chain of mirrors.
const maxMirrors = 8

// OfOrigin returns the side buckets of the bucket that the data bucket mirrors, through any chain of mirrors. The
// roster is there.
func (s *Set) OfOrigin(ctx context.Context) (*Set, error) {
	for range maxMirrors {
		info, err := s.dataInfo(ctx)
		if err != nil {
			return nil, err
		}
		mirror := info.Config.Mirror
		if mirror == nil {
			return s, nil
		}

		js := s.api.JS
		if mirror.External != nil && mirror.External.APIPrefix != "" {
			if js, err = jetstream.NewWithAPIPrefix(js.Conn(), mirror.External.APIPrefix); err != nil {
				return nil, err
			}
		}
		s = Of(js, strings.TrimPrefix(mirror.Name, "KV_"), s.api.Send)
	}
	return nil, fmt.Errorf("more than %d mirrors in a chain", maxMirrors)
}
