package jsclient

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/nats/natsperm"
)

const (
	// removeWait bounds one attempt to delete consumers. A consumer on a server that is down is deleted without an
	// answer.
	removeWait = time.Second
	// RemoveEvery is the pause between the attempts of an open watch, and removeTries their number.
	RemoveEvery = 5 * time.Second
	removeTries = 20
)

// Leftovers tracks consumers until the server confirms their deletion. Leaked consumers count towards the stream's
// limit, so one for each node could lock a fleet out.
type Leftovers struct {
	mu    sync.Mutex
	tries map[string]int
}

func (l *Leftovers) Add(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tries == nil {
		l.tries = map[string]int{}
	}
	l.tries[name] = 0
}

func (l *Leftovers) forget(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.tries, name)
}

func (l *Leftovers) Any() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.tries) > 0
}

// due returns the names for one more attempt. After the last, a consumer is left to its inactive threshold.
func (l *Leftovers) due() (names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name := range l.tries {
		names = append(names, name)
		l.tries[name]++
	}
	maps.DeleteFunc(l.tries, func(_ string, tries int) bool { return tries >= removeTries })
	return names
}

// DiscardConsumer deletes a consumer without waiting. A later RemoveLeftovers confirms that.
func (a API) DiscardConsumer(stream, name string) {
	a.Leftovers.Add(name)
	_ = a.Conn.PublishRequest(a.Prefix+"CONSUMER.DELETE."+stream+"."+name, a.Conn.NewRespInbox(), nil)
}

// DeleteConsumer deletes a consumer. After an error it is a leftover.
func (a API) DeleteConsumer(ctx context.Context, stream, name string) error {
	err := a.Request(ctx, "CONSUMER.DELETE."+stream+"."+name, nil, nil)
	if code := Code(err); err != nil && code != CodeConsumerNotFound && code != CodeStreamNotFound {
		return err
	}
	a.Leftovers.forget(name)
	return nil
}

// RemoveLeftovers sends each unconfirmed delete again.
func (a API) RemoveLeftovers(ctx context.Context, stream string) {
	ctx, cancel := context.WithTimeout(ctx, removeWait)
	defer cancel()
	var deletes sync.WaitGroup
	for _, name := range a.Leftovers.due() {
		deletes.Go(func() {
			if _, denied := errors.AsType[*natsperm.Error](a.DeleteConsumer(ctx, stream, name)); denied {
				a.Leftovers.forget(name)
			}
		})
	}
	deletes.Wait()
}

// RemoveAbandoned begins to delete the consumer of an earlier process. wait returns once that has ended.
func (a API) RemoveAbandoned(ctx context.Context, stream, name string) (wait func()) {
	var removal sync.WaitGroup
	if strings.HasPrefix(name, consumerPrefix) && len(name) <= maxConsumerName && BucketName.MatchString(name) {
		removal.Go(func() {
			if a.isAbandoned(ctx, stream, name) {
				a.Leftovers.Add(name)
				a.RemoveLeftovers(ctx, stream)
			}
		})
	}
	return removal.Wait
}

// isAbandoned reports whether a consumer exists, and nobody pulls from it: the name may come from a copy of a running
// node's store. Without an answer its server is down, so nobody does.
func (a API) isAbandoned(ctx context.Context, stream, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*removeWait)
	defer cancel()
	var info struct {
		Waiting int `json:"num_waiting"`
	}
	err := a.Request(ctx, "CONSUMER.INFO."+stream+"."+name, nil, &info)
	return info.Waiting == 0 && Code(err) != CodeConsumerNotFound
}
