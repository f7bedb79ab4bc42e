package heal

import (
	"context"
	"strings"
	"sync"
	"time"

	runtime "github.com/typedfold/fold/runtime"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

// This file answers the requests of peers.

// listen adds a task that keeps the node in the groups of its role, and in none while it could not serve a request.
func (e *exporter) listen(g *task.Group) (stop func()) {
	var was, wasBusy role
	whole := false // the node needs no artifact
	answerer := e.newAnswerer()
	groups := e.membership(func(m *nats.Msg) reply { return e.accept(answerer.ctx, string(m.Data), placeOf(m)) })
	busyGroup := e.membership(func(*nats.Msg) reply { return reply{text: e.holder} })
	rowGroups := &membership{nc: e.JS.Conn(), handle: answerer.handle, queue: e.queue(e.own.key), quiet: true}
	if e.standby {
		groups.queue, groups.quiet = e.queue(exporters), true
	}
	warnOfRole := sync.OnceFunc(func() {
		e.Logger.Info("fold: this node can't pass evicted rows on to new nodes", "bucket", e.Bucket,
			"hint", "if no other node does, give its NATS user the role exporter; see `fold permissions --help`")
	})
	check := func(context.Context) (task.Next, error) {
		barred := e.fold.Barred(condition.Export) != nil // not every condition ends with a signal
		is := e.role()
		if is != was {
			was = is
			groups.join(e.subjects(is, is.groups()...)...)
			rowGroups.join(e.rowSubjects(is)...)
			offer(e.changed, struct{}{})
			e.wakeRounds.Notify()
		}
		if e.standby && groups.isDenied() {
			warnOfRole()
		}
		groups.renew()
		rowGroups.renew()
		var busy role
		if e.progressing() {
			busy = is
		}
		if busy != wasBusy {
			wasBusy = busy
			busyGroup.join(e.subjects(busy, busyPeer)...)
		}
		live := e.fold.Status().State == runtime.StateLive            // first, since a repair commits its pending audit before the fold is live
		if pending, err := layout.PendingAudit(e.local); err == nil { // the fold reports a store that fails
			e.downloads.follow(live, pending.Why)
			wasWhole := whole
			if whole = live && pending.Why&kv.AuditListing == 0; whole && !wasWhole {
				e.dropDownload()
			}
		}
		next := task.Next{Rest: roleRest}
		if e.inRound.Load() || busy.log != 0 || barred {
			next.At = time.Now().Add(busyEvery)
		}
		return next, nil
	}
	return g.Add(task.Task{
		Name: "answer peers", Do: check, Every: task.Pace{Least: roleEvery},
		Wake: []*task.Signal{&g.Changed, &e.checkRole, &e.downloads.noted},
		Finish: func() {
			groups.join()
			busyGroup.join()
			rowGroups.join()
			answerer.stop()
		},
	})
}

// progressing reports whether peers should wait for this node's export.
func (e *exporter) progressing() bool {
	uploaded := e.uploaded.Load()
	return !e.failing.Load() && (e.writing.Load() || uploaded != nil && time.Since(*uploaded) < minLease)
}

// accept takes a request to replace the artifact with the name, from a peer that keeps its artifacts in a place.
func (e *exporter) accept(ctx context.Context, name string, from place) (r reply) {
	e.asked.Store(true)
	e.checkRole.Notify()
	if e.failing.Load() {
		r.text = failingText
	}

	switch name {
	case noArtifact:
	case announcement:
		offer(e.Source.offered, struct{}{})
	default:
		// With the option, the peer's user has agreed to an artifact of any size. The refusal then only tells the peer
		// that no later export will come by itself.
		if r.refusal = e.refusal(ctx, from); r.refusal != "" && from != inNATS {
			r.text = failingText
			break
		}
		if from == nowhere && e.lacksRoom() {
			r.refusal = failedText
		}
		offer(e.requests, exportRequest{name: name, lasts: from == inNATS})
		e.wakeRounds.Notify()
	}
	return r
}

// membership returns a membership that has joined no group yet. It replies to each request with the result of answer.
func (e *exporter) membership(answer func(*nats.Msg) reply) *membership {
	return &membership{nc: e.JS.Conn(), handle: func(m *nats.Msg) {
		// The sender chooses the reply's subject, which could be one that only this node may write to.
		if !strings.HasPrefix(m.Reply, natsperm.ExportReply(e.Bucket)) {
			return
		}
		header := nats.Header{placeHeader: {string(e.place())}}
		if e.standby && e.dropsFor(m) {
			declined := &nats.Msg{Header: header, Data: []byte(failingText)}
			time.AfterFunc(declineAfter, func() { _ = m.RespondMsg(declined) })
			return
		}
		r := answer(m)
		if r.refusal != "" {
			header.Set(refusalHeader, r.refusal)
		}
		_ = m.RespondMsg(&nats.Msg{Header: header, Data: []byte(r.text)}) // the peer asks again
	}}
}

// subjects returns the subjects of some groups, or none if the node is no exporter.
func (e *exporter) subjects(s role, groups ...string) (subjects []string) {
	if s.log == 0 {
		return nil
	}
	for _, g := range groups {
		subjects = append(subjects, e.subject(e.own, s.log, g))
	}
	return subjects
}
