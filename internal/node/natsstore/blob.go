package natsstore

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/runtime/artifact/objects"
)

// Objects have the format that every NATS client reads. They are not written by nats.go, whose uploads leave no trace of
// their name if the process dies, and whose downloads can't resume.

// offsetHeader holds a chunk's position in its object.
const offsetHeader = "Fold-Offset"

// blob is an object, named Key@ID. It is never changed.
type blob struct {
	Key string `json:"key"`
	ID  string `json:"id"`
	// First is a sequence number before that of the first chunk, and Chunk the size of each but the last.
	First uint64 `json:"first,string"`
	Chunk int64  `json:"chunk"`
}

func (b *blob) name() string { return b.Key + "@" + b.ID }

func (s *store) chunkSubject(b *blob) string { return "$O." + s.name + ".C." + b.ID }

func (s *store) metaSubject(name string) string {
	return "$O." + s.name + ".M." + base64.URLEncoding.EncodeToString([]byte(name))
}

// chunkSize leaves room for headers within the server's max_payload, which is unknown before the first connection.
func (s *store) chunkSize() int64 { return min(256<<10, max(s.nc.MaxPayload()/2, 1<<10)) }

// route maps the subject under which a message is stored to the one on which it is sent.
type route func(stored string) string

// route uses the object store's own subjects, if it has some. Stores of the same name in other domains do not receive those.
func (s *store) route(ctx context.Context) (route, error) {
	var info jetstream.StreamInfo
	if err := s.request(ctx, "STREAM.INFO."+s.blobs, struct{}{}, &info); err != nil && !errors.Is(err, objects.ErrDenied) {
		return nil, err
	}
	usual := "$O." + s.name + "."
	own := usual
	if t := info.Config.SubjectTransform; t != nil && t.Destination == usual+">" {
		own = strings.TrimSuffix(t.Source, ">")
	}
	return func(stored string) string { return own + strings.TrimPrefix(stored, usual) }, nil
}

// replaceMeta replaces an object's metadata, provided that its sequence number is expect.
func (s *store) replaceMeta(ctx context.Context, via route, meta jetstream.ObjectInfo, expect uint64) error {
	subject := s.metaSubject(meta.Name)
	m, err := replacement(via(subject), meta, &expect)
	if err != nil {
		return err
	}
	// Older clusters check the condition before they map the subject, so it names the stored one.
	m.Header.Set(jetstream.ExpectedLastSubjSeqSubjHeader, subject)
	if _, err = s.publish(ctx, m); errors.Is(err, objects.ErrConflict) && via(subject) != subject {
		// nats-server 2.10 ignores that header. A store in another domain refuses this write.
		_, err = s.publishJSON(ctx, subject, meta, &expect)
	}
	return err
}

// upload stores an object. Its metadata is written first, as that of a deleted one, so that CleanUploads finds it.
func (s *store) upload(ctx context.Context, key string, r io.Reader) (_ entry, err error) {
	via, err := s.route(ctx)
	if err != nil {
		return entry{}, err
	}
	b := &blob{Key: key, ID: rand.Text(), Chunk: s.chunkSize()}
	defer func() {
		if err != nil {
			s.discard(ctx, b)
		}
	}()
	meta := jetstream.ObjectInfo{Name: b.name(), Bucket: s.name, NUID: b.ID, Deleted: true}
	b.First, err = s.publishJSON(ctx, via(s.metaSubject(b.name())), meta, nil)
	if errors.Is(err, nats.ErrNoResponders) && s.kvPrefix != "" {
		return entry{}, fmt.Errorf("%w; if the store is in another JetStream domain, let the leaf link pass %s, "+
			"or connect to that domain", err, via("$O."+s.name+".>"))
	} else if err != nil {
		return entry{}, err
	}
	// A JetStream domain redirects the API and the keys, but not the subjects of objects.
	if _, err := s.last(ctx, s.blobs, s.metaSubject(b.name())); errors.Is(err, objects.ErrNotFound) {
		return entry{}, errors.New("the upload reached a store of that name in another JetStream domain; connect to the domain of the store")
	} else if err != nil {
		return entry{}, err
	}
	digest := sha256.New()
	for chunk := new(bytes.Buffer); ; meta.Chunks++ {
		chunk.Reset()
		n, err := io.CopyN(io.MultiWriter(chunk, digest), r, b.Chunk)
		if err != nil && err != io.EOF {
			return entry{}, err
		} else if n == 0 {
			break
		}
		header := nats.Header{offsetHeader: {strconv.FormatUint(meta.Size, 10)}}
		// Wait for the answer even if ctx ends. The purge in discard could overtake the chunk, and nothing would remove it then.
		if _, err := s.publish(context.WithoutCancel(ctx), &nats.Msg{Subject: via(s.chunkSubject(b)), Header: header, Data: chunk.Bytes()}); err != nil {
			return entry{}, err
		}
		meta.Size += uint64(n)
	}
	meta.Deleted, meta.Digest = false, jetstream.GetObjectDigestValue(digest)
	err = s.replaceMeta(ctx, via, meta, b.First)
	if errors.Is(err, objects.ErrConflict) {
		err = fmt.Errorf("%w: the upload was removed as abandoned", objects.ErrUnavailable)
	}
	return entry{Size: int64(meta.Size), Blob: b}, err
}

// discard removes an object, if b is not nil, even after ctx is done. If that fails, CleanUploads removes it later.
func (s *store) discard(ctx context.Context, b *blob) {
	if b != nil {
		_ = s.remove(context.WithoutCancel(ctx), b)
	}
}

func (s *store) remove(ctx context.Context, b *blob) error {
	if err := s.purge(ctx, s.blobs, s.chunkSubject(b), 0); err != nil {
		return err
	}
	return s.purge(ctx, s.blobs, s.metaSubject(b.name()), 0)
}

// CleanUploads removes the objects that no key refers to. The age of an upload is that of its last chunk.
func (s *store) CleanUploads(ctx context.Context, prefix string, olderThan time.Duration) error {
	names, err := s.names(ctx, s.blobs, s.metaSubject(""), prefix)
	if err != nil {
		return err
	}
	for _, name := range names {
		at := strings.LastIndexByte(name, '@')
		if at < 0 || !bucketName.MatchString(name[at+1:]) { // another program's
			continue
		}
		err := s.clean(ctx, &blob{Key: name[:at], ID: name[at+1:]}, olderThan)
		if err != nil && !errors.Is(err, objects.ErrNotFound) && !errors.Is(err, objects.ErrConflict) {
			return err
		}
	}
	return nil
}

func (s *store) clean(ctx context.Context, b *blob, olderThan time.Duration) error {
	seen, err := s.last(ctx, s.blobs, s.metaSubject(b.name()))
	if err != nil || time.Since(seen.Time) < olderThan {
		return err
	}
	e, err := s.entry(ctx, b.Key)
	if err != nil && !errors.Is(err, objects.ErrNotFound) || e.Blob != nil && e.Blob.ID == b.ID {
		return err
	}
	chunk, err := s.last(ctx, s.blobs, s.chunkSubject(b))
	if err != nil && !errors.Is(err, objects.ErrNotFound) || time.Since(chunk.Time) < olderThan {
		return err
	}
	via, err := s.route(ctx)
	if err != nil {
		return err
	}
	// Either this write fails, or the last one of an upload that still runs.
	meta := jetstream.ObjectInfo{Name: b.name(), Bucket: s.name, NUID: b.ID, Deleted: true}
	if err := s.replaceMeta(ctx, via, meta, seen.Seq); err != nil {
		return err
	}
	return s.remove(ctx, b)
}

// content returns a reader of an entry's bytes from offset on.
func (s *store) content(ctx context.Context, e entry, offset int64) io.Reader {
	if e.Blob == nil {
		return bytes.NewReader(e.Data[min(offset, int64(len(e.Data))):])
	}
	// Messages of other uploads may lie between the chunks, so the one with offset is here or later.
	seq := e.Blob.First + 1 + uint64(offset/max(e.Blob.Chunk, 1))
	return &download{ctx: ctx, s: s, e: e, at: offset, seq: seq}
}

// download reads an object, one chunk for each request.
type download struct {
	ctx  context.Context
	s    *store
	e    entry
	at   int64  // the offset of the next byte
	seq  uint64 // where the search for the next chunk begins
	left []byte // of the current chunk
}

func (d *download) Read(p []byte) (int, error) {
	for len(d.left) == 0 {
		if d.at >= d.e.Size {
			return 0, io.EOF
		}
		if err := d.next(); err != nil {
			return 0, err
		}
	}
	n := copy(p, d.left)
	d.left, d.at = d.left[n:], d.at+int64(n)
	return n, nil
}

var errNoChunk = fmt.Errorf("%w: a chunk is missing", objects.ErrUnavailable)

func (d *download) next() error {
	m, err := d.s.message(d.ctx, d.s.blobs, map[string]any{"seq": d.seq, "next_by_subj": d.s.chunkSubject(d.e.Blob)})
	if err != nil && !errors.Is(err, objects.ErrNotFound) {
		return err
	}
	header, _ := nats.DecodeHeadersMsg(m.Header)
	offset, err := strconv.ParseInt(header.Get(offsetHeader), 10, 64)
	if err != nil || offset < 0 || offset > d.at { // the retry shows whether the object was deleted or replaced
		return fmt.Errorf("%w at byte %d of %d", errNoChunk, d.at, d.e.Size)
	}
	d.seq, d.left = m.Seq+1, m.Data[min(d.at-offset, int64(len(m.Data))):]
	return nil
}
