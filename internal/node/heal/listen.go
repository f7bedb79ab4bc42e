package heal

import (
	"context"
	"strings"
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
func (e *exporter) listen(g *task.Group) {
	var was, wasBusy role
	whole := false // the node needs no artifact
	groups := e.membership(e.accept)
	busyGroup := e.membership(func(string) string { return e.holder })
	check := func(context.Context) (task.Next, error) {
		barred := e.fold.Barred(condition.Export) != nil // not every condition ends with a signal
		is := e.role()
		if is != was {
			was = is
			groups.join(e.subjects(is, is.groups()...)...)
			offer(e.changed, struct{}{})
			e.wakeRounds.Notify()
		}
		groups.renew()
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
	g.Add(task.Task{
		Name: "answer peers", Do: check, Every: task.Pace{Least: roleEvery},
		Wake: []*task.Signal{&g.Changed, &e.checkRole, &e.downloads.noted},
		Finish: func() {
			groups.join()
			busyGroup.join()
		},
	})
}

// progressing reports whether peers should wait for this node's export.
func (e *exporter) progressing() bool {
	uploaded := e.uploaded.Load()
	return !e.failing.Load() && (e.writing.Load() || uploaded != nil && time.Since(*uploaded) < minLease)
}

// accept takes a request to replace the artifact with the name, and returns the text of the reply.
func (e *exporter) accept(name string) string {
	e.asked.Store(true)
	e.checkRole.Notify()
	switch name {
	case noArtifact:
	case announcement:
		offer(e.Source.offered, struct{}{})
	default:
		offer(e.requests, name)
		e.wakeRounds.Notify()
	}

	if e.failing.Load() {
		return failingText
	}
	return ""
}

// membership returns a membership that has joined no group yet. It replies to each request with the result of answer.
func (e *exporter) membership(answer func(name string) string) *membership {
	return &membership{nc: e.JS.Conn(), handle: func(m *nats.Msg) {
		// The sender chooses the reply's subject, which could be one that only this node may write to.
		if strings.HasPrefix(m.Reply, natsperm.ExportReply(e.Bucket)) {
			_ = m.Respond([]byte(answer(string(m.Data)))) // the peer asks again
		}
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
