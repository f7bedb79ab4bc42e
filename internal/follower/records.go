package follower

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// metaLoading holds the revision at which the store's first load ends, in decimal, while the cursor is below it.
	metaLoading = "loading"
	// metaMirrored holds Config.MirroredID once those tables have no stale row from earlier, and the TTLs of all rows are recorded.
	metaMirrored = "mirrored"
)

// records are the store's meta records that follow from the follower's state. "" is none.
type records struct{ mirror, mirrored, loading string }

func (r *records) byName() [3]namedRecord {
	return [...]namedRecord{{store.MetaMirror, &r.mirror}, {metaMirrored, &r.mirrored}, {metaLoading, &r.loading}}
}

type namedRecord struct {
	name  string
	value *string
}

// appendOps appends the ops that turn r into want.
func (r records) appendOps(ops []store.Op, want records) []store.Op {
	if r == want {
		return ops
	}
	for i, now := range want.byName() {
		if *now.value != *r.byName()[i].value {
			ops = append(ops, store.Op{Key: store.MetaKey(now.name), Value: []byte(*now.value), Delete: *now.value == ""})
		}
	}
	return ops
}

// load reads the state that the store holds beside its cursor.
func (f *Follower) load() (err error) {
	s, stored := f.cfg.Store, &f.flush.stored
	for _, r := range stored.byName() {
		value, err := store.Meta(s, r.name)
		if err != nil {
			return err
		}
		*r.value = string(value)
	}
	if stored.loading != "" {
		if f.loadTo, err = strconv.ParseUint(stored.loading, 10, 64); err != nil {
			return fmt.Errorf("%w: record %q: %w", store.ErrCorrupt, metaLoading, err)
		}
	}
	identity, err := store.LogOf(s)
	if err != nil {
		return err
	}
	f.log.setIdentity(identity)
	if f.flush.pendingAudit, err = store.OwedOf(s); err != nil {
		return err
	}
	cursor := s.Cursor()
	if f.draft.PendingAudit = f.flush.pendingAudit; stored.mirror != "" && !f.cfg.Tables.Mirror && cursor.SeenEvicting {
		// As a mirror it dropped or skipped what a table now keeps.
		f.draft.PendingAudit = f.draft.PendingAudit.Add(kv.AuditListing, cursor.Revision())
	}
	f.draft.Resumed = !f.loading(cursor)
	f.mirrorAudited = cursor.IsNone() || stored.mirrored == f.cfg.MirroredID
	f.deletes.since.Store(cursor.Revision())
	if name, err := os.ReadFile(consumerPath(s)); err == nil {
		f.abandoned = strings.TrimSpace(string(name))
	}
	return f.notes.load(s)
}

// loading reports whether a store at cursor lacks part of what the log held at its first load.
func (f *Follower) loading(cursor kv.Cursor) bool {
	return cursor.IsNone() || cursor.Revision() < f.loadTo
}

// recordsAt returns the records to commit with a cursor.
func (f *Follower) recordsAt(cursor kv.Cursor) (r records) {
	if f.cfg.Tables.Mirror {
		r.mirror = "1"
	}
	if f.mirrorAudited {
		r.mirrored = f.cfg.MirroredID
	}
	if !cursor.IsNone() && f.loading(cursor) {
		r.loading = strconv.FormatUint(f.loadTo, 10)
	}
	return r
}

// consumerPath returns the file that names the store's last consumer, or "" for a store without a path. It is no record, so
// that it is written without a commit and stays out of artifacts.
func consumerPath(s store.Store) string {
	path := s.Info().Path
	if _, err := os.Stat(path); err != nil {
		return ""
	}
	return strings.TrimSuffix(repair.PermitPath(path), "adopt-log.json") + "consumer"
}

// saveConsumer lets the next start remove a consumer that a crash leaves behind. If it fails, the server does so later.
func (f *Follower) saveConsumer(name string) {
	if name != "" && f.cfg.Store != nil {
		_ = os.WriteFile(consumerPath(f.cfg.Store), []byte(name+"\n"), 0o600)
	}
}
