package samples_test

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/typedfold/fold"
	adminv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
)

// adminAPI is the server of docs/guides/admin-api.md.
type adminAPI struct {
	db      *fold.DB[adminv1fold.AdminTables]
	now     func() time.Time
	timeout time.Duration
}

func (a *adminAPI) routes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /tenants/{tenant}/apps", a.handle(a.list))
	mux.Handle("GET /tenants/{tenant}/apps/{name}", a.handle(a.get))
	mux.Handle("POST /tenants/{tenant}/apps/{name}", a.handle(a.create))
	mux.Handle("PUT /tenants/{tenant}/apps/{name}", a.handle(a.put))
	mux.Handle("DELETE /tenants/{tenant}", a.handle(a.deleteTenant))
	return mux
}

func (a *adminAPI) handle(f func(context.Context, http.ResponseWriter, *http.Request) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), a.timeout)
		defer cancel()
		w.Header().Set("Cache-Control", "no-store")
		if err := f(ctx, w, r); err != nil {
			slog.Info("admin request", "path", r.URL.Path, "error", err, "hint", fold.Hint(err))
			status := statusOf(err)
			http.Error(w, http.StatusText(status), status)
		}
	}
}

// refusal is an HTTP status as an error.
type refusal int

func (r refusal) Error() string { return http.StatusText(int(r)) }

func statusOf(err error) int {
	var status refusal
	switch {
	case errors.As(err, &status):
		return int(status)
	case errors.As(err, new(*fold.WrittenError)):
		return http.StatusAccepted // stored: don't repeat it
	case errors.Is(err, fold.ErrOutcomeUnknown):
		return http.StatusGatewayTimeout // perhaps stored, now or later: repeat it with the same condition
	case errors.Is(err, fold.ErrNotWritten):
		return http.StatusServiceUnavailable // not stored: repeat it
	case errors.Is(err, fold.ErrConflict):
		return http.StatusConflict
	case errors.Is(err, fold.ErrPageToken), errors.As(err, new(*fold.Rejection)):
		return http.StatusBadRequest
	case errors.As(err, new(*fold.RevError[adminv1fold.AppKey])),
		errors.As(err, new(*fold.RevError[adminv1fold.TenantKey])):
		return http.StatusBadRequest // a revision of 0, or one of another row
	}
	return http.StatusInternalServerError
}

// tenant catches up with the bucket, and returns the request's tenant.
func (a *adminAPI) tenant(ctx context.Context, r *http.Request) (adminv1fold.TenantRow, error) {
	if err := a.db.Sync(ctx); err != nil {
		return adminv1fold.TenantRow{}, errors.Join(refusal(http.StatusServiceUnavailable), err)
	}
	row, ok, err := a.db.Tables.Tenant.GetRow(ctx, adminv1fold.TenantKey{ID: r.PathValue("tenant")})
	if err == nil && (!ok || row.Value.GetDeleted()) {
		err = refusal(http.StatusNotFound)
	}
	return row, err
}

func (a *adminAPI) list(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	tenant, err := a.tenant(ctx, r)
	if err != nil {
		return err
	}
	size, err := strconv.Atoi(r.FormValue("size"))
	if err != nil || size < 1 || size > 100 {
		size = 100
	}
	names, next := []string{}, ""
	page := fold.Page(r.FormValue("page"), &next)
	for row, err := range a.db.Tables.App.ListByCreated(ctx, tenant.Key.ID, fold.Reverse(), fold.Limit(size), page) {
		if err != nil {
			return err
		}
		names = append(names, row.Key.Name)
	}
	return json.NewEncoder(w).Encode(map[string]any{"apps": names, "next": next})
}

func etagOf(app *adminv1.App) (string, error) {
	owned := &adminv1.App{CreatedAt: app.GetCreatedAt(), Spec: app.GetSpec()}
	wire, err := proto.MarshalOptions{Deterministic: true}.Marshal(owned)
	return fmt.Sprintf(`"%x"`, sha256.Sum256(wire)), err
}

// sendApp answers with the row and its ETag.
func sendApp(w http.ResponseWriter, status int, app *adminv1.App) error {
	etag, err := etagOf(app)
	if err != nil {
		return err
	}
	return send(w, status, app, etag)
}

func send(w http.ResponseWriter, status int, app *adminv1.App, etag string) error {
	body, err := protojson.Marshal(app)
	if err != nil {
		return err
	}
	w.Header().Set("ETag", etag)
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, err = w.Write(body)
	return err
}

func readSpec(w http.ResponseWriter, r *http.Request) (*adminv1.Spec, error) {
	spec := new(adminv1.Spec)
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 64<<10))
	if err != nil || protojson.Unmarshal(body, spec) != nil {
		return nil, refusal(http.StatusBadRequest)
	}
	return spec, nil
}

func (a *adminAPI) get(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	tenant, err := a.tenant(ctx, r)
	if err != nil {
		return err
	}
	key := adminv1fold.AppKey{Tenant: tenant.Key.ID, Name: r.PathValue("name")}
	row, ok, err := a.db.Tables.App.GetRow(ctx, key)
	if err != nil {
		return err
	}
	if ok && row.Stale == nil {
		return sendApp(w, http.StatusOK, row.Value)
	}

	// The node may have rejected the app, so read what the bucket has.
	var stored *adminv1.App
	_, err = a.db.Tables.App.Mutate(ctx, key, func(app *adminv1.App, exists bool) (*adminv1.App, error) {
		if !exists {
			return nil, refusal(http.StatusNotFound)
		}
		stored = app
		return nil, errOnlyRead
	})
	if errors.Is(err, errOnlyRead) {
		return sendApp(w, http.StatusOK, stored)
	}
	if revision, ok := undecodable(err); ok {
		return send(w, http.StatusOK, &adminv1.App{Tenant: key.Tenant, Name: key.Name}, revisionETag(revision))
	}
	return err
}

// errOnlyRead keeps Mutate from writing.
var errOnlyRead = errors.New("nothing to write")

// undecodable returns the revision of the stored value, if Mutate or GetIn has failed because it can't decode that value.
func undecodable(err error) (revision uint64, ok bool) {
	rejection, ok := errors.AsType[*fold.Rejection](err)
	if !ok || errors.As(err, new(*fold.WrittenError)) || errors.Is(err, fold.ErrConflict) {
		return 0, false
	}
	return rejection.Revision, rejection.Revision != 0 // a value that was never stored has none
}

func revisionETag(revision uint64) string { return fmt.Sprintf(`"revision-%d"`, revision) }

func (a *adminAPI) put(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	spec, err := readSpec(w, r)
	if err != nil {
		return err
	}
	tenant, err := a.tenant(ctx, r)
	if err != nil {
		return err
	}
	seen := r.Header.Get("If-Match")
	if seen == "" {
		return refusal(http.StatusPreconditionRequired)
	}
	var written *adminv1.App
	key := adminv1fold.AppKey{Tenant: tenant.Key.ID, Name: r.PathValue("name")}
	_, err = a.db.Tables.App.Mutate(ctx, key, func(app *adminv1.App, exists bool) (*adminv1.App, error) {
		if !exists {
			return nil, refusal(http.StatusNotFound)
		}
		etag, err := etagOf(app)
		if err != nil {
			return nil, err
		}
		if etag != seen {
			return nil, refusal(http.StatusPreconditionFailed)
		}
		if app.Spec == nil {
			app.Spec = new(adminv1.Spec)
		}
		app.Spec.Origin = spec.GetOrigin()
		written = app
		return app, nil
	})
	if revision, ok := undecodable(err); ok {
		if seen != revisionETag(revision) {
			return refusal(http.StatusPreconditionFailed)
		}
		written, err = a.replace(ctx, key, spec, revision)
	}
	if err != nil {
		return err
	}
	return sendApp(w, http.StatusOK, written)
}

// replace overwrites a value that can't be decoded. It keeps the creation time of the last good value, if there is one.
func (a *adminAPI) replace(
	ctx context.Context, key adminv1fold.AppKey, spec *adminv1.Spec, revision uint64,
) (*adminv1.App, error) {
	lastGood, _, err := a.db.Tables.App.Get(ctx, key)
	if err != nil {
		return nil, err
	}

	createdAt := cmp.Or(lastGood.GetCreatedAt(), timestamppb.New(a.now()))
	app := &adminv1.App{Tenant: key.Tenant, Name: key.Name, CreatedAt: createdAt, Spec: spec}
	_, err = a.db.Tables.App.Update(ctx, app, fold.NewRev(key, revision))
	return app, err
}

func (a *adminAPI) create(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	spec, err := readSpec(w, r)
	if err != nil {
		return err
	}
	var app *adminv1.App
	err = a.db.Transact(ctx, func(ctx context.Context, b *fold.Batch) error {
		tenant, exists, err := a.db.Tables.Tenant.GetIn(ctx, b, adminv1fold.TenantKey{ID: r.PathValue("tenant")})
		if _, ok := undecodable(err); ok {
			return errors.Join(refusal(http.StatusConflict), err) // the tenant is at fault, not the request
		}
		if err != nil {
			return err
		}
		if !exists || tenant.Deleted {
			return refusal(http.StatusNotFound)
		}

		key := adminv1fold.AppKey{Tenant: tenant.Id, Name: r.PathValue("name")}
		_, exists, err = a.db.Tables.App.GetIn(ctx, b, key)
		switch {
		case err != nil:
			return err
		case exists:
			return refusal(http.StatusConflict)
		case tenant.MaxApps > 0 && tenant.Apps >= tenant.MaxApps:
			return refusal(http.StatusForbidden)
		}

		tenant.Apps++
		app = &adminv1.App{Tenant: key.Tenant, Name: key.Name, CreatedAt: timestamppb.New(a.now()), Spec: spec}
		a.db.Tables.Tenant.PutIn(b, tenant)
		a.db.Tables.App.PutIn(b, app)
		return nil
	})
	if err != nil {
		return err
	}
	return sendApp(w, http.StatusCreated, app)
}

func (a *adminAPI) deleteTenant(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	key := adminv1fold.TenantKey{ID: r.PathValue("tenant")}
	_, err := a.db.Tables.Tenant.Mutate(ctx, key, func(tenant *adminv1.Tenant, exists bool) (*adminv1.Tenant, error) {
		if !exists {
			return nil, refusal(http.StatusNotFound)
		}
		tenant.Deleted = true
		return tenant, nil
	})
	if err == nil {
		w.WriteHeader(http.StatusAccepted)
	}
	return err
}

func (a *adminAPI) emptyTenant(ctx context.Context, key adminv1fold.TenantKey, tenant *adminv1.Tenant) error {
	if !tenant.GetDeleted() || tenant.GetEmptied() {
		return nil
	}
	if _, err := a.db.Tables.App.DeleteAll(ctx, adminv1fold.AppByTenant(key.ID)); err != nil {
		return err // Reconcile calls again
	}
	_, err := a.db.Tables.Tenant.Mutate(ctx, key, func(now *adminv1.Tenant, exists bool) (*adminv1.Tenant, error) {
		if !exists {
			return nil, errors.New("the tenant is gone") // Reconcile calls again, with nil
		}
		now.Emptied, now.Apps = true, 0
		return now, nil
	})
	return err
}

func (a *adminAPI) control(ctx context.Context) error {
	return a.db.Elect(ctx, "tenants", 10*time.Second, func(ctx context.Context) error {
		return a.db.Tables.Tenant.Reconcile(ctx, a.emptyTenant)
	})
}

// adminOpen opens a node whose clock advances by a second at each reading.
func adminOpen(ctx context.Context, nc *nats.Conn, dir string, opts ...fold.Option) *adminAPI {
	db, err := fold.Open(ctx, nc, dir, adminv1fold.Admin, append(opts, fold.CreateBucket(fold.BucketConfig{}))...)
	if err != nil {
		log.Fatal(err)
	}
	var seconds int64
	return &adminAPI{db: db, timeout: time.Hour, now: func() time.Time { seconds++; return time.Unix(seconds, 0) }}
}

// call sends a request with an origin as its spec.
func (a *adminAPI) call(ctx context.Context, method, target, etag, origin string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(ctx, method, target, strings.NewReader(`{"origin": "`+origin+`"}`))
	r.Header.Set("If-Match", etag)
	w := httptest.NewRecorder()
	a.routes().ServeHTTP(w, r)
	return w
}

// page returns the answer to a request for a list.
func (a *adminAPI) page(ctx context.Context, target string) (names []string, next string) {
	var page struct {
		Apps []string
		Next string
	}
	if err := json.Unmarshal(a.call(ctx, "GET", target, "", "").Body.Bytes(), &page); err != nil {
		log.Fatal(err)
	}
	return page.Apps, page.Next
}

func (a *adminAPI) markHealthy(ctx context.Context, key adminv1fold.AppKey) error {
	_, err := a.db.Tables.App.Mutate(ctx, key, func(app *adminv1.App, exists bool) (*adminv1.App, error) {
		if !exists {
			return nil, errors.New("the app is gone")
		}
		app.Healthy = true
		return app, nil
	})
	return err
}

// addNewerField gives an app's spec a field that only a newer release has.
func (a *adminAPI) addNewerField(ctx context.Context, key adminv1fold.AppKey) error {
	_, err := a.db.Tables.App.Mutate(ctx, key, func(app *adminv1.App, _ bool) (*adminv1.App, error) {
		app.GetSpec().ProtoReflect().SetUnknown([]byte{15 << 3, 1})
		return app, nil
	})
	return err
}
