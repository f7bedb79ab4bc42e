package follower

import "github.com/typedfold/fold/internal/fold/task"

// Inform makes the follower notify the group's signals, and tell it the size of the fleet. It must be called before Run.
func (f *Follower) Inform(g *task.Group) {
	f.published.tasks = g
	g.Fleet.Consumers = func() int { return f.log.latest.Load().info.Consumers }
}

// wakeTasks notifies the signals for a step from old to s. The caller must hold mu, so a task that wakes reads s.
func (p *published) wakeTasks(old, s *Status) {
	if p.tasks == nil {
		return
	}
	if s.Cursor != old.Cursor || s.flushed != old.flushed {
		p.tasks.Committed.Notify()
	}
	failureChanged := s.Failures != old.Failures || (s.Err == nil) != (old.Err == nil) || s.logChanged != old.logChanged
	loadChanged := s.Hydrated != old.Hydrated || s.CatchingUp != old.CatchingUp || (s.Cursor.Revision() == 0) != (old.Cursor.Revision() == 0)
	if s.Phase != old.Phase || s.PendingAudit != old.PendingAudit || failureChanged || loadChanged {
		p.tasks.Changed.Notify()
	}
}
