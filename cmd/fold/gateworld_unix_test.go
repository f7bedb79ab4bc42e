//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	matched "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1/matchedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// gateWorld is a bucket of clients, and a node that answers commands.
type gateWorld struct {
	t      *testing.T
	ctx    context.Context
	srv    *natstest.Server
	js     jetstream.JetStream
	config natskv.BucketConfig
	bucket *natskv.Bucket
	dir    string
	db     *fold.DB[matched.GatedTables]
}

func newGateWorld(t *testing.T, config natskv.BucketConfig) *gateWorld {
	t.Parallel()
	config.MessageTTL = natskv.Required
	w := &gateWorld{t: t, ctx: testkit.Context(t), srv: natstest.New(t), config: config, dir: t.TempDir()}
	w.js = testkit.Value(jetstream.New(nodetest.Connect(t, w.srv)))
	w.bucket = testkit.Value(natskv.Open(w.ctx, w.js, "gated", config))
	w.file("proto/matched.proto", string(testkit.Value(os.ReadFile(matchedProto))))
	w.start()
	return w
}

const matchedProto = "../../internal/testkit/foldtest/proto/matched/v1/matched.proto"

func (w *gateWorld) path(name string) string { return filepath.Join(w.dir, name) }

func (w *gateWorld) file(name, text string) string {
	testkit.Must(w.t, os.MkdirAll(filepath.Dir(w.path(name)), 0o700))
	testkit.Must(w.t, os.WriteFile(w.path(name), []byte(text), 0o600))
	return w.path(name)
}

// start opens the node, and waits until it answers commands.
func (w *gateWorld) start() {
	db := testkit.Value(fold.Open(w.ctx, nodetest.Connect(w.t, w.srv), w.path("store"), matched.Gated,
		fold.KeepEvictedRows(),
		fold.Join("a", nil), nodetest.Log(w.t), nodetest.NoBallast))
	w.t.Cleanup(func() { _ = db.Close() }) // it reports a lost bucket
	w.db = db
	w.awaitListener("_rivals-")
}

func (w *gateWorld) awaitListener(partOfSubject string) {
	testkit.Eventually(w.t, "the node listens on "+partOfSubject, func() bool {
		all := testkit.Value(natstest.Raw(w.srv).Subsz(&server.SubszOptions{Subscriptions: true})).Subs
		matches := func(s server.SubDetail) bool { return strings.Contains(s.Subject, partOfSubject) }
		return slices.ContainsFunc(all, matches)
	})
}

func (w *gateWorld) put(row *matchedv1.Client, opts ...fold.WriterOption) matched.ClientRev {
	return testkit.Value(w.db.With(opts...).Client.Put(w.ctx, row))
}

func clientKey(row *matchedv1.Client) matched.ClientKey {
	return matched.ClientKey{Host: row.GetHost()}
}

// served returns the node's row, once that has all writes.
func (w *gateWorld) served(row *matchedv1.Client) (matched.ClientRow, bool) {
	testkit.Must(w.t, w.db.Sync(w.ctx))
	got, found, err := w.db.Tables.Client.GetRow(w.ctx, clientKey(row))
	testkit.Must(w.t, err)
	return got, found
}

// last returns the last message of a row's key, which is zero if it has none.
func (w *gateWorld) last(row *matchedv1.Client) kv.Entry {
	e, err := w.bucket.Entry(w.ctx, clientKey(row).String())
	if !errors.Is(err, kv.ErrKeyNotFound) {
		testkit.Must(w.t, err)
	}
	return e
}

// isBuried reports whether that is the marker which a node writes for an expired row.
func (w *gateWorld) isBuried(row *matchedv1.Client) bool {
	return bucket.IsBurial(new(w.last(row).Update))
}

func (w *gateWorld) awaitExpiry(row *matchedv1.Client) {
	testkit.Eventually(w.t, "the value expires", func() bool { return w.last(row).Op != kv.OpPut })
}

// evict removes all values. In a bucket with a size limit, that is the same to a node as an eviction.
func (w *gateWorld) evict() {
	testkit.Must(w.t, w.db.Sync(w.ctx))
	testkit.Must(w.t, testkit.Value(w.js.Stream(w.ctx, "KV_gated")).Purge(w.ctx))
}

// lose replaces the bucket with a backup, or with an empty one for nil.
func (w *gateWorld) lose(backup *natstest.Backup) {
	testkit.Must(w.t, w.js.DeleteStream(w.ctx, "KV_gated"))
	if backup != nil {
		backup.Restore(w.t, w.js.Conn())
	}
	w.bucket = testkit.Value(natskv.Open(w.ctx, w.js, "gated", w.config))
	testkit.Eventually(w.t, "the node notices the loss", func() bool { return w.db.Status().Resumable })
	w.awaitListener("_0_rivals-")
	w.awaitListener(".holders")
}

// command runs fold. Its error has all that the command has printed.
func (w *gateWorld) command(editor string, args ...string) (out string, _ error) {
	env := map[string]string{"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": w.path("proto"), "EDITOR": editor, "TMPDIR": w.dir}
	r := run(w.t, env, args...)
	if r.code != cli.ExitOK {
		return r.out, fmt.Errorf("exit code %d: %s%s", r.code, r.out, r.err)
	}
	return r.out + r.err, nil
}

func (w *gateWorld) fold(args ...string) error {
	_, err := w.command("", args...)
	return err
}

func clientText(row *matchedv1.Client) string {
	return fmt.Sprintf("{host: %q, token: %q, note: %q}", row.GetHost(), row.GetToken(), row.GetNote())
}

// writePath is one way to write a row.
type writePath struct {
	// adds and replaces say which rows it can write. isConditional is true if it goes by what the bucket has.
	adds, replaces, isConditional bool
	// deadline is what it does to that of a row whose value it changes.
	deadline deadlineResult
	// prepare returns the write. The key then has the row old, which may be nil. ttl is that of its earlier values.
	prepare func(w *gateWorld, old, wanted *matchedv1.Client, ttl time.Duration) func() error
}

type deadlineResult string

const (
	keepsDeadline    deadlineResult = "keeps"
	refusesDeadline  deadlineResult = "refuses"
	removesDeadline  deadlineResult = "removes"
	renewsDeadline   deadlineResult = "renews"
	restoresDeadline deadlineResult = "restores"
)

type prepareFunc = func(w *gateWorld, old, wanted *matchedv1.Client, ttl time.Duration) func() error

// planned is for a path that decides on its write before the test changes the other rows.
func planned(plan func(w *gateWorld, wanted *matchedv1.Client, at matched.ClientRev) func() error) prepareFunc {
	return func(w *gateWorld, old, wanted *matchedv1.Client, ttl time.Duration) func() error {
		var at matched.ClientRev
		if old != nil {
			at = w.put(old, fold.WithTTL(ttl))
		}
		return plan(w, wanted, at)
	}
}

func direct(write func(w *gateWorld, wanted *matchedv1.Client, at matched.ClientRev) error) prepareFunc {
	return planned(func(w *gateWorld, wanted *matchedv1.Client, at matched.ClientRev) func() error {
		return func() error { return write(w, wanted, at) }
	})
}

func reverting(revert func(w *gateWorld, key matched.ClientKey, to uint64) error) prepareFunc {
	return func(w *gateWorld, old, wanted *matchedv1.Client, ttl time.Duration) func() error {
		to := w.put(wanted, fold.WithTTL(ttl/2))
		if old != nil {
			w.put(old, fold.WithTTL(ttl))
		} else {
			testkit.Must(w.t, w.db.Tables.Client.Delete(w.ctx, clientKey(wanted)))
		}
		return func() error { return revert(w, clientKey(wanted), to.Seq()) }
	}
}

func errorOf[T any](_ T, err error) error { return err }

func (w *gateWorld) commit(add func(*runtime.Batch)) error {
	b := w.db.NewBatch()
	add(b)
	return b.Commit(w.ctx)
}

func writePaths() map[string]writePath {
	type (
		client = *matchedv1.Client
		rev    = matched.ClientRev
		key    = matched.ClientKey
	)
	return map[string]writePath{
		"Put": {true, true, false, removesDeadline, direct(func(w *gateWorld, c client, _ rev) error {
			return errorOf(w.db.Tables.Client.Put(w.ctx, c))
		})},
		"Put with KeepTTL": {true, true, false, keepsDeadline, direct(func(w *gateWorld, c client, _ rev) error {
			return errorOf(w.db.With(fold.KeepTTL()).Client.Put(w.ctx, c))
		})},
		"Create": {true, false, true, "", direct(func(w *gateWorld, c client, _ rev) error {
			return errorOf(w.db.Tables.Client.Create(w.ctx, c))
		})},
		"Update": {false, true, true, refusesDeadline, direct(func(w *gateWorld, c client, at rev) error {
			return errorOf(w.db.Tables.Client.Update(w.ctx, c, at))
		})},
		"Mutate": {true, true, true, keepsDeadline, direct(func(w *gateWorld, c client, _ rev) error {
			return errorOf(w.db.Tables.Client.Mutate(w.ctx, clientKey(c), func(client, bool) (client, error) {
				return c, nil
			}))
		})},
		"PutIn": {true, true, false, removesDeadline, direct(func(w *gateWorld, c client, _ rev) error {
			return w.commit(func(b *runtime.Batch) { w.db.Tables.Client.PutIn(b, c) })
		})},
		"UpdateIn": {false, true, true, refusesDeadline, direct(func(w *gateWorld, c client, at rev) error {
			return w.commit(func(b *runtime.Batch) { w.db.Tables.Client.UpdateIn(b, c, at) })
		})},
		"UpdateIn with KeepTTL": {false, true, true, keepsDeadline, direct(func(w *gateWorld, c client, at rev) error {
			return w.commit(func(b *runtime.Batch) { w.db.With(fold.KeepTTL()).Client.UpdateIn(b, c, at) })
		})},
		"Plan with KeepTTL": {true, true, true, keepsDeadline, direct(func(w *gateWorld, c client, _ rev) error {
			p, err := w.db.With(fold.KeepTTL()).Client.Plan(w.ctx, []client{c})
			if err != nil {
				return err
			}
			return errorOf(p.Apply(w.ctx))
		})},
		"Apply": {true, true, true, removesDeadline, planned(func(w *gateWorld, c client, _ rev) func() error {
			p := testkit.Value(w.db.Tables.Client.Plan(w.ctx, []client{c}))
			return func() error { return errorOf(p.Apply(w.ctx)) }
		})},
		"ApplyIn": {true, true, true, removesDeadline, planned(func(w *gateWorld, c client, _ rev) func() error {
			p := testkit.Value(w.db.Tables.Client.Plan(w.ctx, []client{c}))
			return func() error { return w.commit(func(b *runtime.Batch) { p.ApplyIn(b) }) }
		})},
		"Revert": {true, true, true, restoresDeadline, reverting(func(w *gateWorld, k key, to uint64) error {
			only := runtime.PrefixOf(k, 2)
			return errorOf(w.db.Tables.Client.Revert(w.ctx, only, fold.RevertOptions{ToRevision: fold.Seq(to)}))
		})},
		"fold put": {true, true, false, renewsDeadline, direct(func(w *gateWorld, c client, _ rev) error {
			return w.fold("put", "Client", clientText(c))
		})},
		"fold edit": {false, true, true, keepsDeadline, direct(func(w *gateWorld, c client, _ rev) error {
			return errorOf(w.command("cp "+w.file("edited.yaml", clientText(c)), "edit", "Client", "host="+c.GetHost()))
		})},
		"fold edit --set": {false, true, true, keepsDeadline, direct(func(w *gateWorld, c client, _ rev) error {
			key := "host=" + c.GetHost()
			return w.fold("edit", "Client", key, "--set", "token="+c.GetToken(), "--set", "note="+c.GetNote())
		})},
		"fold apply": {true, true, true, removesDeadline, direct(func(w *gateWorld, c client, _ rev) error {
			return w.fold("apply", "--yes", "--force", "-f", w.file("rows.yaml", "Client: ["+clientText(c)+"]"))
		})},
		"fold revert": {true, true, true, restoresDeadline, reverting(func(w *gateWorld, k key, to uint64) error {
			return w.fold("revert", w.path("store"), "Client", "host="+k.Host, "--to", fmt.Sprint(to), "--yes")
		})},
	}
}

const withoutANode = " without a node"

// nodelessPaths can't tell that a bucket is lost.
func nodelessPaths() map[string]writePath {
	type (
		client = *matchedv1.Client
		rev    = matched.ClientRev
		writer = matched.ClientWriter
	)
	path := func(adds, replaces bool, write func(context.Context, writer, client, rev) error) writePath {
		return writePath{adds: adds, replaces: replaces, isConditional: true,
			prepare: direct(func(w *gateWorld, c client, at matched.ClientRev) error {
				w.awaitListener("_taken-")
				return write(w.ctx, matched.NewClientWriter(w.bucket), c, at)
			}),
		}
	}
	return map[string]writePath{
		"Create" + withoutANode: path(true, false, func(ctx context.Context, w writer, c client, _ rev) error {
			return errorOf(w.Create(ctx, c))
		}),
		"Update" + withoutANode: path(false, true, func(ctx context.Context, w writer, c client, at rev) error {
			return errorOf(w.Update(ctx, c, at))
		}),
		"Mutate" + withoutANode: path(true, true, func(ctx context.Context, w writer, c client, _ rev) error {
			return errorOf(w.Mutate(ctx, clientKey(c), func(client, bool) (client, error) { return c, nil }))
		}),
	}
}

// restorePaths write a row back from an artifact. They are also the remedy for a lost bucket.
func restorePaths() map[string]writePath {
	restoring := func(args ...string) writePath {
		prepare := func(w *gateWorld, _, wanted *matchedv1.Client, _ time.Duration) func() error {
			w.put(wanted)
			testkit.Value(w.db.Export(w.ctx, w.path("backup")))
			testkit.Must(w.t, w.db.Tables.Client.Delete(w.ctx, clientKey(wanted)))
			all := slices.Concat(args, []string{w.path("backup"), clientKey(wanted).String(), "--yes"})
			return func() error { return w.fold(all...) }
		}
		return writePath{adds: true, prepare: prepare}
	}
	return map[string]writePath{
		"fold put-back":       restoring("put-back"),
		"fold restore-bucket": restoring("restore-bucket", "--overwrite"),
	}
}
