package transport

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/store"
)

// Download fetches and verifies the artifact that m describes, then renames it to dir, which must
// be absent or empty. It returns artifact.ErrInvalid if the payload does not match m or is missing
// although still listed, and ErrGone if it was pruned. Other errors may be transient.
func (t *Transport) Download(ctx context.Context, m artifact.Manifest, dir string, o artifact.Options) error {
	err := t.fetch(ctx, m, nil, func(r io.Reader) error { return artifact.Unpack(ctx, r, m, dir, o) })
	return t.downloadFailed(m, err)
}

// Import is like Download, but writes only the artifact's store to dest.
func (t *Transport) Import(ctx context.Context, m artifact.Manifest, dest string, o artifact.Options) error {
	return t.downloadFailed(m, t.importWhile(ctx, m, dest, o, nil))
}

// importWhile is like Import, but calls good, if not nil, after the download and before the rename.
func (t *Transport) importWhile(ctx context.Context, m artifact.Manifest, dest string, o artifact.Options, good func() error) error {
	return t.fetch(ctx, m, good, func(r io.Reader) error { return artifact.ImportPacked(ctx, r, m, dest, o) })
}

func (t *Transport) downloadFailed(m artifact.Manifest, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("download %q as %s: %w", t.base, Name(m), err)
}

// fetch passes the payload to take, and separates transfer errors from invalid artifacts.
func (t *Transport) fetch(ctx context.Context, m artifact.Manifest, good func() error, take func(io.Reader) error) error {
	name := Name(m)
	key, body, info, err := t.openPayload(ctx, m)
	if errors.Is(err, objects.ErrNotFound) {
		return t.missing(ctx, &m, err)
	}
	if err != nil {
		return err
	}
	r := &payloadReader{body: body, total: info.Size, good: good}
	defer func() { _ = r.body.Close() }()
	if want := m.PackedSize(); m.Schema >= 3 && info.Size != want { // slipstream packs differently
		return &artifact.InvalidError{What: name, Reason: fmt.Sprintf("the payload has %d bytes, the manifest says %d", info.Size, want)}
	}
	if ranged, ok := t.store.(objects.Ranged); ok {
		r.from = func(offset int64) (io.ReadCloser, error) {
			body, _, err := ranged.GetFrom(ctx, key, offset) // each file has a hash, so it need not be the same object
			return body, err
		}
	}
	if t.progress != nil {
		r.moved = func(done int64) { t.progress(Progress{Name: name, Done: done, Total: info.Size}) }
	}
	err = take(r)
	if err == nil || r.failed == nil || errors.Is(err, store.ErrDiskFull) {
		return err
	}
	// A failed transfer does not make the artifact invalid, whatever take returned.
	if _, err := t.store.Stat(ctx, key); errors.Is(err, objects.ErrNotFound) {
		return t.missing(ctx, &m, r.failed)
	}
	return r.failed
}

// openPayload opens an artifact's payload under its Name, or else under the first 16 or 8 digits of its hash alone.
func (t *Transport) openPayload(ctx context.Context, m artifact.Manifest) (key string, body io.ReadCloser, info objects.Info, err error) {
	var notFound error
	hash := m.Hash().String()
	for _, name := range []string{Name(m), hash[:hashDigits], hash[:hashDigits/2]} {
		key = t.payloadKey(name)
		if body, info, err = t.store.Get(ctx, key); !errors.Is(err, objects.ErrNotFound) {
			return key, body, info, err
		}
		if notFound == nil {
			notFound = err
		}
	}
	return "", nil, info, notFound
}

// missing returns the error for an artifact without a payload.
func (t *Transport) missing(ctx context.Context, m *artifact.Manifest, cause error) error {
	announced, err := t.announced(ctx, m)
	switch {
	case err != nil:
		return err
	case announced:
		return &artifact.InvalidError{What: Name(*m), Reason: "the payload is missing", Err: cause}
	}
	return &GoneError{Name: Name(*m), Err: cause}
}

// payloadReader reads a payload and records the first read error.
type payloadReader struct {
	body        io.ReadCloser
	done, total int64
	skipped     int64            // bytes of done that body has yet to pass
	moved       func(done int64) // progress callback; may be nil
	good        func() error     // final check; may be nil
	failed      error

	from func(offset int64) (io.ReadCloser, error) // may be nil
}

// Seek only moves forward from the current position.
func (r *payloadReader) Seek(offset int64, whence int) (int64, error) {
	if whence != io.SeekCurrent || offset < 0 {
		return 0, errors.ErrUnsupported
	}
	r.done, r.skipped = r.done+offset, r.skipped+offset
	return r.done, nil
}

// catchUp brings body to the position of the last Seek.
func (r *payloadReader) catchUp() error {
	skipped := r.skipped
	r.skipped = 0
	if r.from != nil {
		body, err := r.from(r.done)
		if err == nil {
			_ = r.body.Close() // it was only read
			r.body = body
		}
		if !errors.Is(err, objects.ErrNoRanges) {
			return err
		}
	}
	_, err := io.CopyN(io.Discard, r.body, skipped)
	return err
}

func (r *payloadReader) Read(b []byte) (int, error) {
	if r.failed == nil && r.skipped > 0 {
		r.failed = r.catchUp()
	}
	if r.failed != nil {
		return 0, r.failed
	}
	n, err := r.body.Read(b)
	r.done += int64(n)
	if n > 0 && r.moved != nil {
		r.moved(r.done)
	}
	if err == io.EOF {
		if r.done == r.total && r.good != nil {
			good := r.good
			r.good = nil
			if r.failed = good(); r.failed != nil {
				return n, r.failed
			}
		}
		return n, io.EOF
	}
	r.failed = err
	return n, err
}
