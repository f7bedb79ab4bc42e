// Package gcs implements objects.Store on Google Cloud Storage.
package gcs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strconv"

	"cloud.google.com/go/storage"
	"gocloud.dev/blob"
	"gocloud.dev/blob/gcsblob"
	"gocloud.dev/gcp"
	"golang.org/x/oauth2"
	"google.golang.org/api/googleapi"

	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/objects/blobstore"
)

// Open returns a store that owns the given Go CDK gcsblob bucket. name is the bucket's name.
func Open(bucket *blob.Bucket, name string, o blobstore.Options) (*objects.Guarded, error) {
	return blobstore.New(bucket, "gs://"+name, blobstore.Driver{
		Token:     token,
		Condition: condition,
		Classify:  classify,
	}, o)
}

// OpenURL opens gs://bucket/folder with Google's application default credentials, or with none if
// anonymous=true or STORAGE_EMULATOR_HOST is set. It accepts the parameters of gcsblob.URLOpener
// that do not need gRPC. The store keeps working after ctx is done.
func OpenURL(ctx context.Context, u *url.URL, o objects.Options) (objects.Store, error) {
	if err := objects.CheckURL(u.String()); err != nil {
		return nil, fmt.Errorf("gcs: %w", err)
	}
	if u.User != nil {
		return nil, errors.New("gcs: credentials don't belong in the URL; set GOOGLE_APPLICATION_CREDENTIALS")
	}
	opener := gcsblob.URLOpener{Client: gcp.NewAnonymousHTTPClient(gcp.DefaultTransport())}
	anonymous, _ := strconv.ParseBool(u.Query().Get("anonymous"))
	if !anonymous && os.Getenv("STORAGE_EMULATOR_HOST") == "" {
		creds, err := gcp.DefaultCredentials(refreshContext(ctx, o))
		if err != nil {
			return nil, fmt.Errorf("gcs: %w: %w", objects.ErrDenied, err)
		}
		if opener.Client, err = gcp.NewHTTPClient(gcp.DefaultTransport(), creds.TokenSource); err != nil {
			return nil, fmt.Errorf("gcs: %w", err)
		}
	}
	bucket, err := opener.OpenBucketURL(ctx, &url.URL{Scheme: u.Scheme, Host: u.Host, RawQuery: u.RawQuery})
	if err != nil {
		return nil, fmt.Errorf("gcs: %w", err)
	}
	g, err := Open(bucket, u.Host, blobstore.Options{Options: o})
	if err != nil {
		return nil, errors.Join(err, bucket.Close())
	}
	return objects.Under(g, u.Path)
}

// refreshContext returns the context that credentials keep for all their requests for access tokens.
// It never ends. Those requests ignore the deadline of the store's call, so they get their own timeout.
func refreshContext(ctx context.Context, o objects.Options) context.Context {
	client := *oauth2.NewClient(ctx, nil)
	client.Timeout = cmp.Or(client.Timeout, o.Timeout, objects.DefaultTimeout)
	return context.WithValue(context.WithoutCancel(ctx), oauth2.HTTPClient, &client)
}

// token returns the object's generation.
func token(r *blob.Reader) (objects.Token, error) {
	var in *storage.Reader
	if !r.As(&in) || in.Attrs.Generation == 0 {
		return "", fmt.Errorf("%w: the response has no generation", objects.ErrUnsupported)
	}
	return objects.Token(strconv.FormatInt(in.Attrs.Generation, 10)), nil
}

// maxAttempts limits the SDK, which would retry a conditional write until its context is done.
const maxAttempts = 4

// condition sets the precondition, and a chunk size that fits the pointer in one request.
func condition(as func(any) bool, old objects.Token, size int) error {
	var object **storage.ObjectHandle
	if !as(&object) {
		return objects.ErrUnsupported
	}
	match := storage.Conditions{DoesNotExist: true}
	if old != "" {
		generation, err := strconv.ParseInt(string(old), 10, 64)
		if err != nil || generation == 0 {
			return fmt.Errorf("%w: invalid generation %q", objects.ErrUnsupported, old)
		}
		match = storage.Conditions{GenerationMatch: generation}
	}
	*object = (*object).If(match).Retryer(storage.WithMaxAttempts(maxAttempts))
	var w *storage.Writer
	if !as(&w) {
		return objects.ErrUnsupported
	}
	w.ChunkSize = max(w.ChunkSize, size+1)
	return nil
}

func classify(err error) error {
	if errors.Is(err, storage.ErrBucketNotExist) {
		return fmt.Errorf("%w: %w", objects.ErrNoBucket, err)
	}
	if answer, ok := errors.AsType[*googleapi.Error](err); ok {
		return blobstore.ByStatus(answer.Code, err)
	}
	return blobstore.ByCode(err)
}
