package sidebucket

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/runtime/kv"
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

// RosterRead is the result of ReadRoster.
type RosterRead struct {
	// Set has the side buckets of the log, or of its origin if it is a mirror. It is nil if that can't be found.
	Set *Set
	// IsMissing is true if there is no roster, and IsDenied if the user may not use it.
	IsMissing, IsDenied bool
	// Records has them by their keys.
	Records map[string]Record
}

// ReadRoster reads the records under a prefix in the roster. log is the state of the set's bucket, and wanted gets
// the rest of each key. It fails only if the roster may exist, and does not answer.
func (s *Set) ReadRoster(
	ctx context.Context, log kv.LogInfo, prefix string, wanted func(string) bool,
) (r RosterRead, err error) {
	r.Set, r.Records = s, map[string]Record{}
	if log.Mirror {
		r.Set, err = r.Set.OfOrigin(ctx)
	}
	var records []Record
	if err == nil {
		records, err = r.Set.Records(ctx, Roster, prefix, func(key string) bool { return wanted(key[len(prefix):]) })
	}
	for _, record := range records {
		r.Records[record.Key] = record
	}

	// Under a prefix, nobody answers if the account does not import the request, or the site is cut off.
	isElsewhere := log.Mirror || s.prefix != jetstream.DefaultAPIPrefix
	r.IsDenied = errors.Is(err, nats.ErrPermissionViolation) || (isElsewhere && errors.Is(err, nats.ErrNoResponders))
	r.IsMissing = errors.Is(err, kv.ErrBucketNotFound) || errors.Is(err, ErrForeign)
	if r.IsDenied || r.IsMissing {
		return r, nil
	}
	return r, err
}

// Values yields the keys and values of the records, in the order of the keys.
func (r RosterRead) Values() iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for _, key := range slices.Sorted(maps.Keys(r.Records)) {
			if !yield(key, r.Records[key].Value) {
				return
			}
		}
	}
}
