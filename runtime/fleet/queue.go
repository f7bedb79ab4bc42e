package fleet

import (
	"sync"

	"github.com/nats-io/nats.go"
)

// queue holds messages for one reader. It grows with them, since a channel with room for the answers of the largest
// fleet would cost half a megabyte for each question.
type queue struct {
	// ready has a value while a message waits. The reader receives that, and then calls take.
	ready chan struct{}
	room  int

	mu      sync.Mutex
	waiting []*nats.Msg
}

func newQueue(room int) *queue { return &queue{ready: make(chan struct{}, 1), room: room} }

// add drops the message if there is no room.
func (q *queue) add(msg *nats.Msg) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == q.room {
		return
	}
	q.waiting = append(q.waiting, msg)
	if len(q.waiting) == 1 {
		q.ready <- struct{}{}
	}
}

// take removes the oldest message.
func (q *queue) take() *nats.Msg {
	q.mu.Lock()
	defer q.mu.Unlock()
	msg := q.waiting[0]
	q.waiting[0] = nil
	q.waiting = q.waiting[1:]
	if len(q.waiting) > 0 {
		q.ready <- struct{}{}
	}
	return msg
}
