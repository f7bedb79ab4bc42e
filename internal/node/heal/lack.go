package heal

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/side"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/owner"
	"github.com/typedfold/fold/internal/sys/task"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/store"
)

// This file keeps a new node unready while a peer has evicted rows that it can't hand over. A rollout would otherwise
// replace the last node that has them.
//
// The peer must name such a row, in a table that the new node keeps too. So nothing waits for a large store whose rows
// are all in the bucket, and a release whose tables drop evicted rows rolls out. Only a new node begins to wait, so
// that the return of one old node can't make a fleet unready that has long been serving.

// lackEvery is how often a waiting node asks its peers again. A thousand such nodes ask 200 times a second.
var lackEvery = task.Pace{Least: time.Second, Share: 5 * time.Millisecond}

// A node waits again if a peer with the rows returns within lackReturn, as after a restart. It asks every returnEvery.
const lackReturn, returnEvery = time.Hour, 5 * time.Second

// refusal is the reply of a peer in a series that does not hand its store over.
type refusal struct{ why, series string }

// lack describes the rows that a node waits for. It is the content of layout.LackFile.
type lack struct {
	Log int64 `json:"log,string"`
	// Old selects what the bucket had evicted before the node's first load.
	kept.Old
	// Key is that of one such row.
	Key string `json:"key"`
	// Why is the peer's refusal, and Series the key of its artifacts. Incomplete is true if it may lack rows itself.
	Why        string `json:"why"`
	Series     string `json:"series"`
	Incomplete bool   `json:"incomplete,omitempty"`
}

func (a *Artifacts) lackPath() string { return store.SidePath(a.Dir, layout.LackFile) }

// Attach gives the source its follower, before that runs. A node that waited for rows before its restart goes on.
func (s *Source) Attach(f *follower.Follower) {
	s.follower.Store(f)
	s.lack.Store(nil)

	var l lack
	text, err := os.ReadFile(s.a.lackPath())
	if err == nil && json.Unmarshal(text, &l) == nil && !f.Status().Cursor.IsNone() {
		s.beginLack(f, &l)
	}
}

// checkLack makes a node without rows wait if a peer that has refused an export keeps a row that the bucket lacks.
func (s *Source) checkLack(ctx context.Context, refused refusal) {
	f := s.follower.Load()
	if f == nil || s.a.Dir == "" { // it only checks whether it could replace its store, or has none on disk
		return
	}
	info, err := s.a.Log.Info(ctx)
	if err != nil {
		return
	}

	l := &lack{Log: transport.End(info).Log, Old: kept.SurelyEvicted(info), Why: refused.why, Series: refused.series}
	if l.Key, l.Incomplete = s.findLacked(ctx, f, l, nil, s.prefixes(), nil); l.Key == "" {
		return
	}
	s.saveLack(l)
	s.beginLack(f, l)
}

func (s *Source) saveLack(l *lack) {
	text, _ := json.Marshal(l)                // none of its types can fail
	_ = owner.WriteFile(s.a.lackPath(), text) // without the file, only a restart ends the wait too early
}

func (s *Source) beginLack(f *follower.Follower, l *lack) {
	err := &lackError{lack: l, bucket: s.a.Bucket, place: s.a.place()}
	if s.lack.Swap(l) == nil {
		s.a.Logger.Warn("fold: this node stays unready", "bucket", s.a.Bucket, "why", err, "hint", err.Hint())
	}
	f.SetLack(&kept.Lack{
		Err: err,
		Find: func(ctx context.Context, keys, prefixes []string, matters func(string) bool) string {
			key, _ := s.findLacked(ctx, f, l, keys, prefixes, matters)
			return key
		},
	})
	s.lackBegan.Notify()
}

// prefixes returns those of the node's scope.
func (s *Source) prefixes() []string {
	if s.a.scope.IsAll() {
		return []string{""}
	}
	return s.a.scope.List()
}

// findLacked returns the key of an old row that a peer keeps and f lacks, or "". matters may be nil.
func (s *Source) findLacked(
	ctx context.Context, f *follower.Follower, l *lack, keys, prefixes []string, matters func(string) bool,
) (key string, incomplete bool) {
	search := kept.Search{Old: l.Old, Keys: keys, Prefixes: prefixes, OnlyKeys: true}
	_ = search.Run(ctx, s.a.askPeers(l.Log), func(answer kept.Answer) bool { // silence holds no node back
		for _, row := range answer.Rows {
			hasEnded := row.TTL > 0 && row.Age(time.Now()) >= row.TTL
			if !hasEnded && f.LacksRow(row.Key) && (matters == nil || matters(row.Key)) {
				key, incomplete = row.Key, answer.Incomplete
				return false
			}
		}
		return true
	})
	return key, incomplete
}

// lackWatch ends the wait once the node has the rows, or no peer does.
type lackWatch struct {
	*Source
	f *follower.Follower
	// key is the row that a peer has last named, at the time named. silent counts the asks since.
	key    string
	named  time.Time
	silent int
	// asked is when the node has last asked for an export.
	asked time.Time
	// left is the wait that has ended because no peer was left, or nil.
	left *lack
}

// AwaitLackedRows adds the task that ends a wait for rows. It does nothing until one begins.
func (a *Artifacts) AwaitLackedRows(f *runtime.Fold) {
	w, g := &lackWatch{Source: a.Source, f: core.Follower(f), named: time.Now()}, core.Tasks(f)
	check := func(ctx context.Context) (task.Next, error) {
		if l := w.lack.Load(); l != nil && w.goesOn(ctx, l) {
			return task.After(g.Stretch(lackEvery)), nil
		}
		if w.left != nil && w.mayReturn(ctx) {
			return task.After(returnEvery), nil
		}
		return task.Next{}, nil
	}
	g.Add(task.Task{Name: "await lacked rows", Wake: []*task.Signal{&w.lackBegan}, Do: check})
}

// mayReturn begins the wait again if a peer has the rows once more. It reports whether to ask again later.
func (w *lackWatch) mayReturn(ctx context.Context) bool {
	l := w.left
	if time.Since(w.named) > lackReturn || layout.Doubt(w.f.Status().PendingAudit) == 0 {
		w.left = nil
		return false
	}
	if key, _ := w.findLacked(ctx, w.f, l, []string{cmp.Or(w.key, l.Key)}, nil, nil); key != "" {
		w.left, w.named, w.silent = nil, time.Now(), 0
		w.saveLack(l)
		w.beginLack(w.f, l)
	}
	return true
}

// goesOn makes one check, and reports whether the node still waits.
func (w *lackWatch) goesOn(ctx context.Context, l *lack) bool {
	s := w.f.Status()
	if !s.Hydrated || s.WatchErr != nil || !w.a.JS.Conn().IsConnected() { // its peers may be cut off too
		w.named, w.silent = time.Now(), 0
		return true
	}
	if layout.Doubt(s.PendingAudit) == 0 {
		w.end("fold: this node has got the rows that it lacked")
		return false
	}

	key, _ := w.findLacked(ctx, w.f, l, []string{cmp.Or(w.key, l.Key)}, nil, nil)
	if key == "" {
		key, _ = w.findLacked(ctx, w.f, l, nil, w.prefixes(), nil)
	}
	if key == "" {
		w.silent++
		isAlone := w.silent >= aloneAsks && time.Since(w.named) >= aloneAfter && ctx.Err() == nil
		if isAlone {
			w.left = l
			w.end("fold: no running peer keeps rows that this node lacks any more, so it no longer waits for them")
		}
		return !isAlone
	}

	w.key, w.named, w.silent = key, time.Now(), 0
	if time.Since(w.asked) >= minPeriod { // the node may have the option for artifacts now
		w.asked = time.Now()
		_, _ = w.look(ctx, layout.Doubt(s.PendingAudit)-1)
	}
	offer(w.offered, struct{}{})
	return true
}

func (w *lackWatch) end(message string) {
	if err := os.Remove(w.a.lackPath()); err != nil && !errors.Is(err, os.ErrNotExist) {
		w.a.Logger.Warn("fold: the next start will ask for the evicted rows again", "bucket", w.a.Bucket, "err", err)
	}
	w.lack.Store(nil)
	w.f.SetLack(nil)
	w.a.Logger.Info(message, "bucket", w.a.Bucket)
}

// lackError says why a node waits.
type lackError struct {
	*lack
	bucket string
	place  place
}

func (e *lackError) Error() string {
	return fmt.Sprintf("a peer keeps rows that the bucket has evicted and this node lacks, such as %q, "+
		"and can't hand them over: %s", e.Key, e.Why)
}

// Hint returns advice for the operator.
func (e *lackError) Hint() string {
	url := "nats://" + side.Manifests.Bucket(e.bucket)
	if e.place == elsewhere {
		url = `"$ARTIFACTS"`
	}
	export := fmt.Sprintf("`fold export \"$STORE\" --publish %s --key %s`", url, e.Series)
	if e.place != elsewhere {
		export = "`fold bucket create " + e.bucket + " --with artifacts` and " + export
	}
	if e.Incomplete { // its own export would pass its doubt on, and a running node takes no such artifact
		export = "`fold confirm \"$STORE\"`"
		if e.place == elsewhere {
			export = "`fold confirm \"$STORE\" --artifacts " + url + "`"
		}
	}

	keep := "pass them to the nodes that wait now by running " + export + ", where STORE is a ready node's directory"
	if e.place == nowhere {
		keep = "deploy the nodes with fold.Artifacts(), or " + keep
	}
	if e.Why == failedText {
		keep = "look for \"export round failed\" in the logs of the ready nodes, and follow its hint"
		if e.Incomplete {
			keep += ", and then run " + export + ", where STORE is a ready node's directory"
		}
	}
	return "to keep those rows, " + keep + "; if rows should end when the bucket evicts them, " +
		"deploy the nodes with on_age_out: ON_AGE_OUT_DROP on their tables"
}
