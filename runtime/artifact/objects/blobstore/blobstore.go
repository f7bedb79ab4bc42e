// Package blobstore implements objects.Store on a Go CDK bucket. A Driver adds the conditional
// writes and version tokens that pointers need; packages s3, gcs and azure each provide one.
package blobstore

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"sync/atomic"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/gcerrors"

	"github.com/typedfold/fold/internal/sys/budget"
	"github.com/typedfold/fold/internal/sys/container"
	"github.com/typedfold/fold/runtime/artifact/objects"
)

// minPartSize is the least that S3 accepts.
const minPartSize = 5 << 20

// Defaults of Options.
const (
	defaultPartSize = 8 << 20
	defaultParallel = 8
)

// Options configure a store. The zero value is ready to use. In a container with less than 1 GiB, the defaults are
// lower, down to two parts of 5 MiB.
type Options struct {
	objects.Options
	// PartSize is the size in bytes of an upload's parts. 0 means 8 MiB. Services limit
	// the number of parts (S3 to 10,000), so a large objects.Sized reader gets larger parts. Other
	// readers fail at that limit.
	PartSize int
	// Parallel is the number of parts uploaded concurrently, if the service supports it. 0 means
	// 8. An upload buffers up to PartSize × (Parallel + 2) bytes; enlarged parts
	// reduce the concurrency.
	Parallel int
}

// Validate returns an error if an option is invalid.
func (o Options) Validate() error {
	if o.PartSize < 0 || o.PartSize > 0 && o.PartSize < minPartSize {
		return fmt.Errorf("blobstore: part size %d must be 5 MiB or more", o.PartSize)
	}
	if o.Parallel < 0 {
		return fmt.Errorf("blobstore: parallel %d must not be negative", o.Parallel)
	}
	return o.Options.Validate()
}

// WithDefaults returns o with a zero PartSize or Parallel set to its default.
func (o Options) WithDefaults() Options {
	if o.PartSize != 0 && o.Parallel != 0 {
		return o
	}
	memory, err := container.Budget(0)
	if err != nil {
		memory = budget.Least // the smallest buffers fit any limit
	}
	return o.within(memory)
}

func (o Options) within(memory budget.Bytes) Options {
	if o.PartSize == 0 {
		o.PartSize = max(memory.Scale(defaultPartSize), minPartSize)
	}
	if o.Parallel == 0 {
		o.Parallel = max(memory.Scale(defaultParallel), 2)
	}
	return o
}

// Driver holds the provider-specific operations that Go CDK lacks. Every field may be nil.
type Driver struct {
	// Token returns the version token from the response that r reads. SwapPointer requires Token
	// and Condition.
	Token func(r *blob.Reader) (objects.Token, error)
	// Condition makes a pointer write of size bytes conditional on old. as comes from
	// WriterOptions.BeforeWrite.
	Condition func(as func(any) bool, old objects.Token, size int) error
	// Respell returns another spelling of a token, for services that don't match the one that they
	// issue. It is used only after a service has refused a pointer's current token, and has then
	// passed objects.SelfTest with the other spelling.
	Respell func(objects.Token) objects.Token
	// BeforePut prepares a payload write. as comes from WriterOptions.BeforeWrite.
	BeforePut func(as func(any) bool, p Parts) error
	// Classify wraps an SDK error with the matching objects sentinel; see ByStatus and ByCode. A
	// failed precondition is objects.ErrConflict.
	Classify func(error) error
	// Clean implements objects.Store.CleanUploads.
	Clean func(ctx context.Context, prefix string, olderThan time.Duration) error
}

// New returns a store that owns bucket. name appears in errors and must not contain credentials.
func New(bucket *blob.Bucket, name string, d Driver, o Options) (*objects.Guarded, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	if d.Classify == nil {
		d.Classify = ByCode
	}
	o = o.WithDefaults()
	limit := o.MaxPointer
	if limit == 0 {
		limit = objects.DefaultMaxPointer
	}
	return objects.Guard(&store{bucket: bucket, name: name, d: d, o: o, maxPointer: limit}, name, o.Options)
}

type store struct {
	bucket     *blob.Bucket
	d          Driver
	o          Options
	maxPointer int64
	name       string
	// respellable is true once the service has passed the self-test with respelled tokens.
	respellable atomic.Bool
}

// ByStatus classifies err by its HTTP status. 0 means that there was no response.
func ByStatus(status int, err error) error {
	kind := objects.ErrUnavailable
	switch {
	case status == 0 || status == http.StatusRequestTimeout || status == http.StatusTooEarly || status == http.StatusTooManyRequests:
	case status == http.StatusNotFound:
		kind = objects.ErrNotFound
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		kind = objects.ErrDenied
	case status == http.StatusConflict || status == http.StatusPreconditionFailed:
		kind = objects.ErrConflict
	case status == http.StatusNotImplemented:
		kind = objects.ErrUnsupported
	case status < http.StatusInternalServerError:
		return err
	}
	return fmt.Errorf("%w: %w", kind, err)
}

// ByCode classifies err by its Go CDK code. It never returns objects.ErrConflict, because
// FailedPrecondition has other causes too.
func ByCode(err error) error {
	switch gcerrors.Code(err) {
	case gcerrors.NotFound:
		return fmt.Errorf("%w: %w", objects.ErrNotFound, err)
	case gcerrors.PermissionDenied:
		return fmt.Errorf("%w: %w", objects.ErrDenied, err)
	case gcerrors.InvalidArgument, gcerrors.FailedPrecondition, gcerrors.Unimplemented, gcerrors.Canceled, gcerrors.DeadlineExceeded:
		return err
	}
	return fmt.Errorf("%w: %w", objects.ErrUnavailable, err)
}

// kind classifies the error of an unconditional operation, for which a conflict is only transient.
func (s *store) kind(err error) error {
	if err == nil || errors.Is(err, objects.ErrUnsupported) {
		return err
	}
	classified := s.d.Classify(err)
	switch {
	case errors.Is(classified, objects.ErrConflict):
		return fmt.Errorf("%w: %v", objects.ErrUnavailable, classified)
	case errors.Is(classified, objects.ErrUnsupported):
		return fmt.Errorf("%w: %w", objects.ErrNotImplemented, err)
	}
	return classified
}

// onObject runs a request that needs an object at key. S3 denies such a request if the object is
// missing and the caller may not list the whole bucket. A listing of the key then tells which it is.
func (s *store) onObject(ctx context.Context, key string, request func() error) error {
	err := request()
	if !errors.Is(err, objects.ErrDenied) {
		return err
	}
	for o, listErr := range s.List(ctx, key) {
		switch {
		case errors.Is(listErr, objects.ErrUnavailable):
			return listErr
		case listErr != nil:
			return err
		case o.Key == key:
			return request() // it may have been created since
		}
	}
	return objects.ErrNotFound
}

const contentType = "application/octet-stream"

// Parts holds the part size in bytes and the concurrency of a multipart upload.
type Parts struct {
	Size, Parallel int
}

const (
	// maxParts stays below S3's limit in case the size hint is too low.
	maxParts = 9000
	partUnit = 1 << 20
)

// PartsFor returns the Parts for an object of the given size, or 0 if unknown. Enlarging the parts
// never reduces the concurrency below two.
func (o Options) PartsFor(size int64) Parts {
	p := Parts{Size: o.PartSize, Parallel: o.Parallel}
	if size/maxParts < int64(p.Size) {
		return p
	}
	p.Size = int((size/maxParts/partUnit + 1) * partUnit)
	p.Parallel = max(min(2, o.Parallel), int(int64(o.Parallel)*int64(o.PartSize)/int64(p.Size)))
	return p
}

// Put uses Upload because a Writer that is closed after a failure publishes the partial object.
func (s *store) Put(ctx context.Context, key string, r io.Reader) error {
	var size int64
	if sized, ok := r.(objects.Sized); ok {
		size = sized.Size()
	}
	p := s.o.PartsFor(size)
	o := blob.WriterOptions{ContentType: contentType, BufferSize: p.Size, MaxConcurrency: p.Parallel}
	if before := s.d.BeforePut; before != nil {
		o.BeforeWrite = func(as func(any) bool) error { return before(as, p) }
	}
	return s.kind(s.bucket.Upload(ctx, key, r, &o))
}

func (s *store) Get(ctx context.Context, key string) (io.ReadCloser, objects.Info, error) {
	return s.GetFrom(ctx, key, 0)
}

func (s *store) GetFrom(ctx context.Context, key string, offset int64) (io.ReadCloser, objects.Info, error) {
	r, err := s.open(ctx, key, offset)
	if err != nil {
		return nil, objects.Info{}, err
	}
	info := objects.Info{Size: r.Size(), ModTime: r.ModTime()}
	if s.d.Token != nil {
		if t, err := s.d.Token(r); err == nil { // a payload needs none
			info.Version = string(t)
		}
	}
	return &body{r: r, s: s}, info, nil
}

func (s *store) open(ctx context.Context, key string, offset int64) (r *blob.Reader, err error) {
	err = s.onObject(ctx, key, func() (err error) {
		r, err = s.bucket.NewRangeReader(ctx, key, offset, -1, nil)
		return s.kind(err)
	})
	return r, err
}

func (s *store) Stat(ctx context.Context, key string) (objects.Info, error) {
	var a *blob.Attributes
	err := s.onObject(ctx, key, func() (err error) {
		a, err = s.bucket.Attributes(ctx, key)
		return s.kind(err)
	})
	if err != nil {
		return objects.Info{}, err
	}
	return objects.Info{Size: a.Size, ModTime: a.ModTime}, nil
}

// body classifies read errors.
type body struct {
	r *blob.Reader
	s *store
}

func (b *body) Read(p []byte) (int, error) {
	n, err := b.r.Read(p)
	if err == io.EOF {
		return n, err
	}
	return n, b.s.kind(err)
}

func (b *body) Close() error { return b.s.kind(b.r.Close()) }

func (s *store) List(ctx context.Context, prefix string) iter.Seq2[objects.Object, error] {
	return func(yield func(objects.Object, error) bool) {
		it := s.bucket.List(&blob.ListOptions{Prefix: prefix})
		for {
			o, err := it.Next(ctx)
			if err == io.EOF {
				return
			}
			if err != nil {
				yield(objects.Object{}, s.kind(err))
				return
			}
			if o.ModTime.Unix() <= 0 { // the service does not say, and callers remove what is old
				o.ModTime = time.Now()
			}
			if !yield(objects.Object{Key: o.Key, Size: o.Size, ModTime: o.ModTime}, nil) {
				return
			}
		}
	}
}

func (s *store) Delete(ctx context.Context, key string) error {
	err := s.onObject(ctx, key, func() error { return s.kind(s.bucket.Delete(ctx, key)) })
	if errors.Is(err, objects.ErrNotFound) {
		return nil
	}
	return err
}

func (s *store) ReadPointer(ctx context.Context, key string) ([]byte, objects.Token, error) {
	r, err := s.open(ctx, key, 0)
	if err != nil {
		return nil, "", err
	}
	value, err := io.ReadAll(io.LimitReader(r, s.maxPointer+1))
	var token objects.Token
	if err == nil {
		token, err = s.token(r, value)
	}
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, "", s.kind(err)
	}
	return value, token, nil
}

// token returns the Driver's token, or else a hash of value, which suffices for comparisons.
func (s *store) token(r *blob.Reader, value []byte) (objects.Token, error) {
	if s.d.Token != nil {
		return s.d.Token(r)
	}
	sum := sha256.Sum256(value)
	return objects.Token(hex.EncodeToString(sum[:])), nil
}

func (s *store) CleanUploads(ctx context.Context, prefix string, olderThan time.Duration) error {
	if s.d.Clean == nil {
		return context.Cause(ctx)
	}
	return s.kind(s.d.Clean(ctx, prefix, olderThan))
}

func (s *store) Close() error { return s.bucket.Close() }
