package peers

import (
	"cmp"
	"context"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/sys/task"
)

// exporters is the default of membership.queue.
const exporters = "exporters"

// denialDelay is how long the server may take to deny a subscription.
const denialDelay = time.Second

// membership keeps a node in some queue groups. Only one task may use it. Many roles lack the right on purpose, so a
// denial does not reach the connection's error handler.
//
// A server removes the subscriptions of a user who loses the permission, and does not restore them when the permission
// is back. So a node that was permitted once subscribes again after a denial. One with only the role restorer does not,
// since the server would log each attempt, unless it insists.
type membership struct {
	nc     *nats.Conn
	handle nats.MsgHandler
	// queue names the nodes of which only one gets each message. By default it is all that listen on a subject.
	queue string
	// insists is true while the node has rows that only a new permission can save.
	insists bool

	subjects []string
	subs     []*nats.Subscription
	joined   time.Time
	// permitted ends when the server denies one of subs, and unwatch releases it. Both are nil without subjects.
	permitted    context.Context
	unwatch      func()
	wasPermitted bool
}

// join replaces the subjects that the node listens on. Without any, it leaves all groups.
func (m *membership) join(subjects ...string) {
	for _, sub := range m.subs {
		_ = sub.Unsubscribe() // fails only on a closed connection
	}
	if m.unwatch != nil {
		m.unwatch()
	}
	m.subjects, m.subs, m.permitted, m.unwatch = subjects, nil, nil, nil
	if len(subjects) == 0 {
		return
	}

	m.joined = time.Now()
	m.permitted, m.unwatch = natsperm.WatchQuietly(context.Background(), m.nc, subjects...)
	for _, subject := range subjects {
		sub, err := m.nc.QueueSubscribe(subject, cmp.Or(m.queue, exporters), m.handle)
		if err == nil { // or the connection is closed
			m.subs = append(m.subs, sub)
		}
	}
}

func (m *membership) isDenied() bool { return m.permitted != nil && m.permitted.Err() != nil }

// renew subscribes again if the server has removed the subscriptions. It must be called every few seconds.
func (m *membership) renew() {
	switch age := time.Since(m.joined); {
	case m.permitted == nil:
	case m.permitted.Err() == nil:
		m.wasPermitted = m.wasPermitted || (age > denialDelay && m.nc.IsConnected())
	case (m.wasPermitted || m.insists) && age >= task.DeniedRetry:
		m.join(m.subjects...)
	}
}
