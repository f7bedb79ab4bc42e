package main

import (
	"cmp"
	"context"
	"errors"
	neturl "net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/objects/dir"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

var openers = objects.Openers{"file": dir.OpenURL, "s3": openS3, "gs": openGCS, "azblob": openAzure}

// natsScheme is that of a store in NATS. Its URL names the store, and the flags name the server.
const natsScheme = "nats"

func inNATS(url string) bool { return strings.HasPrefix(strings.ToLower(url), natsScheme+"://") }

// openStore opens the object store at a URL that has passed checkRemote.
func (f *serverFlags) openStore(ctx context.Context, env func(string) string, url string) (objects.Store, error) {
	if !inNATS(url) {
		return openers.Open(ctx, url, objects.Options{})
	}
	conn, js, err := f.dial(ctx, env)
	var s objects.Store
	if err == nil {
		s, err = objects.Openers{natsScheme: natsstore.Opener(js)}.Open(ctx, url, objects.Options{})
	}
	if err != nil {
		_ = conn.Shutdown(context.WithoutCancel(ctx))
		return nil, err
	}
	return connectedStore{s, conn}, nil
}

// connectedStore is a store in NATS with its own connection.
type connectedStore struct {
	objects.Store
	conn *natskv.Conn
}

func (s connectedStore) Close() error {
	_ = s.conn.Shutdown(context.Background())
	return s.Store.Close()
}

func isURL(at string) bool { return strings.Contains(at, "://") }

// checkFolders rejects a URL where a directory is required. It redacts the URL, which may contain secrets.
func checkFolders(paths ...string) error {
	for _, path := range paths {
		if isURL(path) {
			return cli.Usage("only fold status, fold top, fold verify, fold artifacts, fold import and the --publish of fold export accept a URL", "%s is a URL, and this must be a folder", objects.RedactURL(path))
		}
	}
	return nil
}

// anyStoreKind returns options that accept artifacts of both kinds of store.
func anyStoreKind() artifact.Options {
	return artifact.Options{Kinds: []store.Kind{pebblestore.Kind(), logstore.Kind()}}
}

func addKey(c *cobra.Command, key *string) {
	c.Flags().StringVar(key, "key", "", "the `name` of the artifacts in the object store, including any folder prefix")
}

// remote opens the artifacts under a key for reading. The caller must close the store.
func (f *serverFlags) remote(ctx context.Context, env func(string) string, url, key string, prog *progress) (*transport.Transport, objects.Store, error) {
	if err := checkRemote(url, key); err != nil {
		return nil, nil, err
	}
	if u, err := neturl.Parse(url); err == nil && u.Scheme == "file" && u.Path != "" { // opening would create the directory
		if _, err := os.Stat(u.Path); err != nil {
			return nil, nil, err
		}
	}
	prog.step("opening the object store")
	s, err := f.openStore(ctx, env, url)
	if err != nil {
		return nil, nil, err
	}
	t, err := transportOf(s, key, prog)
	if err != nil {
		return nil, nil, errors.Join(err, s.Close())
	}
	return t, s, nil
}

func checkRemote(url, key string) error {
	scheme, rest, _ := strings.Cut(url, "://")
	scheme = strings.ToLower(scheme)
	host, _, _ := strings.Cut(rest, "/")
	switch {
	case scheme == "file" && isURL(url) && host != "" && host != "localhost" && !strings.Contains(host, "@"):
		folder, _, _ := strings.Cut(rest, "?")
		return cli.Usage(folderHint(folder), "a file URL has three slashes and an absolute path; here %q would be a host", strings.SplitN(host, "?", 2)[0])
	case !isURL(url) && url != "" && (windowsPath.MatchString(url) || !strings.ContainsAny(url, ":@?")):
		return cli.Usage(folderHint(url), "%s is a path, and this must be an object store URL", url)
	case inNATS(url) && strings.ContainsAny(host, ":.@,"):
		return cli.Usage("write nats://BUCKET-artifacts, and name the server with --server", "%s is a server, and this must be an object store", objects.RedactURL(url))
	case !isURL(url) || openers[scheme] == nil && scheme != natsScheme:
		return cli.Usage("such as nats://edge-artifacts, s3://bucket/folder, gs://bucket, azblob://container or file:///folder", "%q is not an object store URL", objects.RedactURL(url))
	case key == "":
		return cli.Usage("give the name of the artifacts with --key", "--key is missing")
	}
	if err := objects.CheckURL(url); err != nil {
		return cli.Usage("", "%w", err)
	}
	if err := objects.CheckKey(key); err != nil || strings.HasSuffix(key, "/") {
		err = cmp.Or(err, objects.ErrBadKey)
		return cli.Usage("use letters, digits, dots and dashes, separated by slashes", "--key: %w", err)
	}
	return nil
}

var windowsPath = regexp.MustCompile(`^([A-Za-z]:[\\/]|\\\\)[^?]*$`)

// folderHint returns advice with the URL of a folder.
func folderHint(folder string) string {
	abs, err := filepath.Abs(folder)
	if err != nil || windowsPath.MatchString(folder) {
		return "Windows paths are not supported; write a folder as file:///absolute/path"
	}
	return "for that folder, write " + (&neturl.URL{Scheme: "file", Path: abs}).String()
}

func transportOf(s objects.Store, key string, prog *progress) (*transport.Transport, error) {
	folder, name := path.Split(key)
	return transport.New(transport.Options{Store: s, Prefix: strings.TrimSuffix(folder, "/"), Key: name, Progress: func(p transport.Progress) { prog.bytes.Store(p.Done) }})
}

// liveLog is the log of a bucket on a server.
type liveLog struct {
	transport.Live
	watcher kv.Watcher
	close   func()
}

// live returns the log to compare some artifacts with, newest first. It returns nil unless a flag requests that.
func (f *logFlags) live(ctx context.Context, env func(string) string, all []transport.Generation, prog *progress) (
	*liveLog, error,
) {
	if !f.asked() {
		return nil, nil
	}

	log, err := f.connect(ctx, env, bucketOf(all), prog)
	if err != nil {
		return nil, err
	}

	log.Live = func(ctx context.Context) (kv.LogInfo, error) { return unpinned(ctx, log.watcher, all) }
	return log, nil
}

// unpinned returns the log's state. If a message that never expires, such as a fence record, hides that values after
// an artifact may have aged out, First is the revision at which a watch finds that gap to end.
func unpinned(ctx context.Context, log kv.Watcher, all []transport.Generation) (kv.LogInfo, error) {
	info, err := log.Info(ctx)
	mayBePinned := err == nil && info.Retention.MaxAge > 0 && info.Markers.MessageTTL
	if !mayBePinned {
		return info, err
	}

	for _, g := range all {
		m := &g.Manifest
		if g.Err != nil || !fresh(m, info) {
			continue
		}

		// Other errors leave the answer to the log's state, since the user may lack the right to watch.
		w, err := log.Open(ctx, kv.OpenRequest{Scope: m.Scope, After: m.Cursor, Known: m.Log})
		if expired, ok := errors.AsType[*kv.ExpiredError](err); ok {
			info.First = max(info.First, expired.First)
		} else if err == nil {
			_ = w.Close(ctx) // the server removes an idle consumer
		}
	}
	return info, ctx.Err()
}

func (f *logFlags) connect(ctx context.Context, env func(string) string, recorded string, prog *progress) (*liveLog, error) {
	name := cmp.Or(f.bucket, recorded)
	if name == "" {
		return nil, cli.Usage("name it with --bucket", "no bucket name is recorded")
	}
	prog.step("connecting")
	conn, log, err := f.bind(ctx, env, name)
	if err != nil {
		_ = conn.Shutdown(context.WithoutCancel(ctx))
		return nil, err
	}
	shutdown := func() { _ = conn.Shutdown(context.WithoutCancel(ctx)) }
	return &liveLog{Live: log.Info, watcher: log, close: shutdown}, nil
}

// logFlags select the bucket whose log artifacts are compared with.
type logFlags struct {
	serverFlags
	bucket string
}

// asked reports whether a flag requests reading the log.
func (f *logFlags) asked() bool {
	return f.bucket != "" || f.server != "" || f.context != ""
}

func (f *logFlags) add(c *cobra.Command, what string) {
	c.Flags().StringVar(&f.bucket, "bucket", "", what)
	f.serverFlags.add(c)
}

// fresh reports whether a fold can resume from the artifact without a gap.
func fresh(m *artifact.Manifest, log kv.LogInfo) bool {
	at := protocol.Position{Log: m.Log.CreatedUnixNano, Revision: m.Rank()}
	return protocol.RestoreAllowed(at, protocol.Position{}, eviction.BoundsAfter(m.Cursor, m.Log, log))
}
