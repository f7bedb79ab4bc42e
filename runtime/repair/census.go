package repair

import (
	"context"

	"github.com/typedfold/fold/runtime/kv"
)

// Census can spare an audit its listing. A fold supplies its own.
type Census interface {
	// Check returns nil if it has proven that a listing of the log would change no row. It returns the number of rows,
	// and of the messages that it has listed. After an error, the audit lists the log.
	Check(ctx context.Context, log kv.LogInfo) (rows, listed uint64, err error)
	// Listed receives each key of that listing. Compared is called once the rows agree with it.
	Listed(kv.KeyVersion)
	Compared()
}

// runUnlessCounted is run, unless the request's Census makes that needless.
func (a *auditRun) runUnlessCounted(ctx context.Context, info kv.LogInfo) error {
	census := a.q.Census
	if census == nil {
		return a.run(ctx, info)
	}

	rows, listed, unproven := census.Check(ctx, info)
	if unproven == nil {
		a.r.Rows, a.r.Listed = rows, listed
		a.r.decide("census", "agrees")
		return nil
	}
	a.r.decide("census", "list", "why", unproven.Error())

	err := a.run(ctx, info)
	if err == nil {
		census.Compared()
	}
	return err
}

// newListing returns the audit's first listing, still empty.
func (a *auditRun) newListing(info kv.LogInfo) *listing {
	l := a.p.newListing(created(info), info)
	l.census = a.q.Census
	return l
}
