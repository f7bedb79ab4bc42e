// Package natsstore implements objects.Store on NATS JetStream.
//
// A store is a key-value bucket and an object store of the same name. Each key of the store is one key of the bucket,
// so replacing it is atomic and can be conditional. A small value, such as a pointer, is in that key. A large one is an
// object with a name of its own, to which the key refers.
//
// All reads go to a stream's leader, and none needs a consumer.
package natsstore

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/runtime/artifact/objects"
)

var bucketName = regexp.MustCompile(`^[\w-]{1,250}$`)

// Open returns the store with the name. It does not contact the server, and creates nothing.
func Open(js jetstream.JetStream, name string, o objects.Options) (*objects.Guarded, error) {
	s, err := newStore(js, name)
	if err != nil {
		return nil, err
	}
	return objects.Guard(s, "nats://"+name, o)
}

// Opener returns the opener of nats://name/folder, where name is a store on js and not a server.
func Opener(js jetstream.JetStream) objects.Opener {
	return func(_ context.Context, u *url.URL, o objects.Options) (objects.Store, error) {
		if u.User != nil || u.RawQuery != "" {
			return nil, errors.New("the URL names a store, as in nats://edge-artifacts, and takes no user or parameters")
		}
		s, err := Open(js, u.Host, o)
		if err != nil {
			return nil, err
		}
		return objects.Under(s, u.Path)
	}
}

// store is the driver.
type store struct {
	api
	name string
	// keys and blobs are the streams of the bucket and of the object store.
	keys, blobs string
}

func newStore(js jetstream.JetStream, name string) (*store, error) {
	if !bucketName.MatchString(name) {
		return nil, fmt.Errorf("store name %.80q: at most 250 of A-Z a-z 0-9 - _", name)
	}
	return &store{api: newAPI(js), name: name, keys: "KV_" + name, blobs: "OBJ_" + name}, nil
}

// entry is the value of a key of the bucket.
type entry struct {
	Size int64 `json:"size"`
	// Data is the content, unless Blob is set.
	Data []byte `json:"data,omitempty"`
	Blob *blob  `json:"object,omitempty"`

	stored message
}

// token returns "" for the zero entry. The time tells the entries of a re-created bucket apart.
func (e entry) token() objects.Token {
	if e.stored.Seq == 0 {
		return ""
	}
	return objects.Token(fmt.Sprint(e.stored.Seq, "-", e.stored.Time.UnixNano()))
}

func (e entry) info() objects.Info {
	return objects.Info{Size: e.Size, ModTime: e.stored.Time, Version: string(e.token())}
}

func (s *store) subject(key string) string {
	return "$KV." + s.name + ".object." + base64.URLEncoding.EncodeToString([]byte(key))
}

// entry returns the key's entry, or the zero entry and ErrNotFound.
func (s *store) entry(ctx context.Context, key string) (e entry, err error) {
	if e.stored, err = s.last(ctx, s.keys, s.subject(key)); err != nil {
		return entry{}, err
	}
	if json.Unmarshal(e.stored.Data, &e) != nil { // as after nats kv del; it can be replaced like an empty object
		return entry{stored: e.stored}, nil
	}
	return e, nil
}

func (s *store) Put(ctx context.Context, key string, r io.Reader) error {
	return s.replace(ctx, key, r, nil)
}

func (s *store) SwapPointer(ctx context.Context, key string, value []byte, old objects.Token) error {
	return s.replace(ctx, key, bytes.NewReader(value), &old)
}

// maxInline is the size up to which Put keeps the content in the bucket, which is small.
const maxInline = 8 << 10

// replace stores the contents of r at key, provided that its token is *expect or expect is nil.
func (s *store) replace(ctx context.Context, key string, r io.Reader, expect *objects.Token) error {
	old, err := s.entry(ctx, key)
	if err != nil && !errors.Is(err, objects.ErrNotFound) {
		return err
	}
	var condition *uint64
	if expect != nil {
		condition = &old.stored.Seq
		if *expect != old.token() {
			return objects.ErrConflict
		}
	}
	inline := s.chunkSize() / 4
	if expect == nil { // a pointer must stay readable when the object store is lost
		inline = min(inline, maxInline)
	}
	head, err := io.ReadAll(io.LimitReader(r, inline+1))
	if err != nil {
		return err
	}
	e := entry{Size: int64(len(head)), Data: head}
	if e.Size > inline {
		if e, err = s.upload(ctx, key, io.MultiReader(bytes.NewReader(head), r)); err != nil {
			return err
		}
	}
	// After any error the key may refer to the upload: a deposed stream leader refuses what its successor stores.
	// CleanUploads removes the upload if it does not.
	if _, err = s.publishJSON(ctx, s.kvPrefix+s.subject(key), e, condition); err == nil {
		s.discard(ctx, old.Blob)
	}
	return err
}

func (s *store) Get(ctx context.Context, key string) (io.ReadCloser, objects.Info, error) {
	return s.GetFrom(ctx, key, 0)
}

func (s *store) GetFrom(ctx context.Context, key string, offset int64) (io.ReadCloser, objects.Info, error) {
	e, err := s.entry(ctx, key)
	if err != nil {
		return nil, objects.Info{}, err
	}
	if e.Blob != nil {
		if err := s.checkChunk(min(e.Blob.Chunk, e.Size)); err != nil {
			return nil, objects.Info{}, err
		}
	}
	r := s.content(ctx, e, offset)
	// The key outlives an object that was purged, or lost with its stream. A caller would retry that for ever.
	if _, err := r.Read(nil); errors.Is(err, errNoChunk) || errors.Is(err, objects.ErrNoBucket) {
		if now, err := s.entry(ctx, key); err == nil && now.token() == e.token() {
			return nil, objects.Info{}, objects.ErrNotFound
		}
	}
	return io.NopCloser(r), e.info(), nil
}

func (s *store) ReadPointer(ctx context.Context, key string) ([]byte, objects.Token, error) {
	e, err := s.entry(ctx, key)
	if err != nil {
		return nil, "", err
	}
	value, err := io.ReadAll(s.content(ctx, e, 0))
	return value, e.token(), err
}

func (s *store) Stat(ctx context.Context, key string) (objects.Info, error) {
	e, err := s.entry(ctx, key)
	return e.info(), err
}

func (s *store) List(ctx context.Context, prefix string) iter.Seq2[objects.Object, error] {
	return func(yield func(objects.Object, error) bool) {
		keys, err := s.names(ctx, s.keys, s.subject(""), prefix)
		if err != nil {
			yield(objects.Object{}, err)
			return
		}
		for _, key := range keys {
			e, err := s.entry(ctx, key)
			if errors.Is(err, objects.ErrNotFound) {
				continue
			}
			if !yield(objects.Object{Key: key, Size: e.Size, ModTime: e.stored.Time}, err) || err != nil {
				return
			}
		}
	}
}

// names returns the sorted names with the prefix that a stream's subjects under parent encode.
func (s *store) names(ctx context.Context, stream, parent, prefix string) (names []string, err error) {
	subjects, err := s.subjects(ctx, stream, parent+"*")
	for _, subject := range subjects {
		name, err := base64.URLEncoding.DecodeString(strings.TrimPrefix(subject, parent))
		if err == nil && strings.HasPrefix(string(name), prefix) {
			names = append(names, string(name))
		}
	}
	slices.Sort(names)
	return names, err
}

// Delete purges the key, since a marker would stay for each artifact that was ever published.
func (s *store) Delete(ctx context.Context, key string) error {
	e, err := s.entry(ctx, key)
	if errors.Is(err, objects.ErrNotFound) {
		return nil
	}
	if err == nil {
		err = s.purge(ctx, s.keys, s.subject(key), e.stored.Seq+1)
	}
	if err == nil {
		s.discard(ctx, e.Blob)
	}
	return err
}

func (s *store) Close() error { return nil }
