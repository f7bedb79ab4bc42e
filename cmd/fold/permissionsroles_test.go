package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// roleUser has the printed permissions of a role, except for one subject, on a bucket of the user's name.
type roleUser struct {
	name, role, without, domain, inbox string
	version                            natstest.Version
}

// Each role does all its work with exactly the printed permissions, and fails with the subject's name if one is missing.
func TestServersRunEachRole(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		users, entries := roleUsers(t, v)
		p := natstest.NewProcess(t, v, "jetstream {domain: hub}\nauthorization {users: [\n{user: admin, password: p}\n"+entries+"]}")
		admin := roleUser{name: "admin", inbox: "_INBOX"}.connect(t, p)
		for _, u := range users {
			t.Run(strings.TrimSpace(u.name+" "+u.without), func(t *testing.T) {
				t.Parallel()
				ctx, js := testkit.Context(t), u.connect(t, p)
				err := u.work(ctx, t, js, admin)
				if u.without == "" {
					if err := cmp.Or(err, js.Conn().FlushWithContext(ctx), lastError(js.Conn())); err != nil {
						t.Fatal(err)
					}
					u.checkLimits(ctx, t, js)
					return
				}
				denied, ok := errors.AsType[*natskv.PermissionError](err)
				if !ok || errors.Is(err, context.DeadlineExceeded) || !strings.HasPrefix(denied.Allow, strings.TrimSuffix(u.without, ">")) {
					t.Fatalf("got %v, want a denial", err)
				}
			})
		}
	})
}

// lastError leaves out the denial of a writer's one look for markers of evicted rows, which needs the role node.
func lastError(nc *nats.Conn) error {
	err := nc.LastError()
	if err != nil && regexp.MustCompile(`\.STREAM\.INFO\.KV_writer\w*-fleet"`).MatchString(err.Error()) {
		return nil
	}
	return err
}

// roleUsers returns the users to test, and their entries for a server's configuration.
func roleUsers(t *testing.T, v natstest.Version) (users []roleUser, entries string) {
	for _, u := range []roleUser{{role: "reader"}, {role: "writer"}, {role: "owner"}, {role: "fencer"}, {role: "owner", domain: "hub", inbox: "_my.inbox"}} {
		u.version, u.inbox = v, cmp.Or(u.inbox, "_INBOX")
		u.name = u.role + u.domain + "short"
		users, entries = append(users, u), entries+u.entry(t, natsperm.User.ShortPermissions)
		allow, err := u.on("BUCKET").Permissions()
		testkit.Must(t, err)
		for i, subject := range append(append([]string{""}, allow.Publish...), allow.Subscribe...) {
			if strings.Contains(subject, "STREAM.UPDATE") && !v.AtLeast(15) {
				continue // work edits no bucket there
			}

			needsBatches := strings.Contains(subject, "_fold")
			if subject == "$JS.API.INFO" || strings.HasPrefix(subject, "$JS.hub.") || needsBatches && !v.AtLeast(12) {
				continue // optional, for the servers of other domains, or unused on this version
			}
			if slices.ContainsFunc(natsperm.SetupRights("BUCKET"), func(r natsperm.Right) bool { return r.Subject == subject }) {
				continue // see TestServersSetUpAsOwner and TestServersHealWithExactRights
			}
			if isForKeptRows(subject) {
				continue
			}
			u.name = fmt.Sprint(u.role, u.domain, i)
			u.without = strings.Replace(subject, "BUCKET", u.name, 1)
			users, entries = append(users, u), entries+u.entry(t, natsperm.User.Permissions)
		}
	}
	return users, entries
}

// isForKeptRows reports whether a subject only serves to pass evicted rows on. A node works without those.
func isForKeptRows(subject string) bool {
	isPart := func(part string) bool { return strings.Contains(subject, part) }
	return slices.ContainsFunc([]string{"-artifacts", "-turns", ".export", ".hold"}, isPart)
}

func (u roleUser) on(bucket string) natsperm.User {
	return natsperm.User{Buckets: []string{bucket}, Roles: []natsperm.Role{natsperm.Role(u.role)}, Domain: u.domain, InboxPrefix: u.inbox}
}

// entry returns the user's entry for a server's configuration, with the exact or the short list.
func (u roleUser) entry(t *testing.T, list func(natsperm.User) (natsperm.Permissions, error)) string {
	allow, err := list(u.on(u.name))
	testkit.Must(t, err)
	block := strings.Replace(serverBlock(allow), strconv.Quote(u.without), `"none"`, 1)
	return fmt.Sprintf("{user: %s, password: p, %s}\n", u.name, block)
}

func (u roleUser) connect(t *testing.T, p *natstest.Process) jetstream.JetStream {
	nc, err := p.Connect(nats.UserInfo(u.name, "p"), nats.CustomInboxPrefix(u.inbox), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	if u.domain != "" {
		js, err = jetstream.NewWithDomain(nc, u.domain)
	}
	if err != nil {
		t.Fatal(err)
	}
	return js
}

// work does everything that the role is for, and returns the first error.
func (u roleUser) work(ctx context.Context, t *testing.T, js, admin jetstream.JetStream) error {
	if u.role == "owner" {
		// A single older server would change the creation time, so the option is refused there.
		configs := []natskv.BucketConfig{{AtomicPublish: natskv.Off}, {TurnOnAtomicPublish: true}}
		if !u.version.AtLeast(15) {
			configs = []natskv.BucketConfig{{}}
		}
		for _, cfg := range configs {
			if _, err := natskv.Open(ctx, js, u.name, cfg); err != nil {
				return err
			}
		}
		nodes, err := fleet.Open(ctx, js, u.name)
		if err == nil {
			err = nodes.Create(ctx)
		}
		if err != nil {
			return err
		}
	}
	b, err := natskv.Open(ctx, admin, u.name, natskv.BucketConfig{})
	if err == nil {
		_, err = b.Put(ctx, "settings", nil, kv.PutOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	if b, err = natskv.Open(ctx, js, u.name, natskv.BucketConfig{}); err != nil {
		return err
	}
	if _, err := readToken(ctx, b); err != nil {
		return err
	}
	if u.role != "reader" {
		err = u.write(ctx, b)
	}
	if err != nil || u.role == "fencer" {
		return err
	}
	if err := u.follow(ctx, t, b, js.Conn(), admin.Conn()); err != nil {
		return err
	}
	for _, err := range b.Scan(ctx, kv.AllKeys()) {
		if err != nil {
			return err
		}
	}
	w, err := b.Open(ctx, kv.OpenRequest{Scope: kv.AllKeys()})
	if err != nil {
		return err
	}
	return w.Close(ctx)
}

func (u roleUser) write(ctx context.Context, b *natskv.Bucket) error {
	options := []runtime.WriterOption{runtime.WithLogicalBucket("test")}
	if u.version.AtLeast(12) {
		options = append(options, runtime.WithFencingToken("a"))
		for range 2 { // installs, then confirms
			if _, err := runtime.Fence(ctx, b, "a"); err != nil {
				return err
			}
		}
	}
	if u.role == "fencer" {
		return nil
	}
	w, row, key := ft.NewRouteWriter(b, options...), &foldtestv1.Route{Tenant: "a", Domain: "b"}, ft.RouteKey{Tenant: "a", Domain: "b"}
	rev, err := w.Create(ctx, row)
	if err == nil {
		_, err = w.Update(ctx, row, rev)
	}
	if err == nil {
		err = cmp.Or(w.Delete(ctx, key), w.Delete(ctx, key, runtime.Purge()))
	}
	if err != nil || !u.version.AtLeast(12) {
		return err
	}
	batch := runtime.NewBatch(b)
	w.PutIn(batch, row)
	w.PutIn(batch, &foldtestv1.Route{Tenant: "c"})
	return batch.Commit(ctx)
}

// follow runs a fold until it has hydrated and has checked its consumer after a reconnect.
func (u roleUser) follow(ctx context.Context, t *testing.T, b *natskv.Bucket, nc, admin *nats.Conn) (err error) {
	s, err := logstore.Open(filepath.Join(t.TempDir(), "fold"), logstore.Options{})
	if err != nil {
		return err
	}
	watching, lost := context.WithCancelCause(ctx)
	defer lost(nil)
	var log strings.Builder
	builder := runtime.NewBuilder(b, s, runtime.Options{Bucket: "test", Logger: slog.New(slog.NewTextHandler(&log, nil)), Events: runtime.Events{WatchLost: func(err error) {
		if errors.Is(err, nats.ErrPermissionViolation) {
			lost(err)
		}
	}}})
	if _, err := ft.RegisterRoute(builder); err != nil {
		return err
	}
	f, err := builder.Start(ctx)
	if err != nil {
		return err
	}
	defer func() {
		if closed := f.Close(); closed != nil || err != nil && !strings.Contains(log.String(), `allow \"`+u.without) {
			t.Errorf("close: %v; the log after %v:\n%s", closed, err, &log)
		}
	}()
	if err := f.WaitHydrated(ctx); err != nil {
		return err
	}
	checks, err := admin.SubscribeSync("$JS.API.CONSUMER.INFO.KV_" + u.name + ".>")
	if err := cmp.Or(err, admin.FlushWithContext(ctx), nc.FlushWithContext(ctx)); err != nil {
		return err
	}
	if err := lastError(nc); err != nil && u.without == "" { // a reconnect clears it
		return err
	}
	if err := nc.ForceReconnect(); err != nil {
		return err
	}
	_, err = checks.NextMsgWithContext(watching)
	return cmp.Or(context.Cause(watching), err)
}

// checkLimits checks that the role can't do the work of a wider one, or use another bucket.
func (u roleUser) checkLimits(ctx context.Context, t *testing.T, js jetstream.JetStream) {
	for subject, want := range map[string]bool{
		"$KV." + u.name + ".row":             u.role == "writer" || u.role == "owner",
		"$KV." + u.name + "._fold.check.0":   u.role != "reader",
		"$JS.API.STREAM.UPDATE.KV_" + u.name: u.role == "owner",
		"$JS.API.STREAM.DELETE.KV_" + u.name: u.role == "owner",
		"$JS.API.STREAM.INFO.KV_other":       false,
	} {
		if _, err := natsperm.Request(ctx, js.Conn(), nats.NewMsg(subject)); errors.Is(err, nats.ErrPermissionViolation) == want {
			t.Errorf("%s: %v, want allowed: %v", subject, err, want)
		}
	}
}
