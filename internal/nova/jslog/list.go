package jslog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
)

// The listers of nats.go omit and repeat streams: they ignore those that a page reports as missing, and assume that
// offsets stay the same between pages.

const (
	// listTimeout bounds one attempt at STREAM.LIST.
	// A cluster waits 4 s for streams without a leader before it answers.
	listTimeout = 5 * time.Second
	// listPageBytes bounds a page of STREAM.LIST, which has 256 streams. One of ours takes less than 4 KiB.
	listPageBytes = 256 * 4 << 10
	// pageOverlap is how many streams of a page are requested again with the next.
	pageOverlap = 8
	// lookUpsAtOnce bounds the concurrent requests of listByName.
	lookUpsAtOnce = 32
)

// List returns the streams of a namespace, or of all namespaces if it is "".
func (c *Client) List(ctx context.Context, namespace string) ([]Description, error) {
	subject := subjectPrefix + ">"
	if namespace != "" {
		subject = subjectPrefix + namespace + ".>"
	}
	streams, err := c.list(ctx, subject)
	if err != nil {
		return nil, fmt.Errorf("list streams: %w", err)
	}

	var all []Description
	for _, s := range streams {
		d, ok, err := describe(s.info)
		if err != nil {
			return nil, err
		}
		if ok && (namespace == "" || d.Addr.Namespace == namespace) {
			d.Unavailable = s.unavailable
			all = append(all, d)
		}
	}
	return all, nil
}

// listed is a stream in a listing. If it is unavailable, its info may be that of nameOnly.
type listed struct {
	info        *jetstream.StreamInfo
	unavailable bool
}

// listedOf returns the entry of a stream for which a server has answered. Without a leader, any replica may do so.
func listedOf(info *jetstream.StreamInfo) listed {
	return listed{info: info, unavailable: info.Cluster != nil && info.Cluster.Leader == ""}
}

// nameOnly returns the entry of a stream for which no server has answered. Its creation time is the latest
// possible, so that a client that removes old streams leaves it alone.
func nameOnly(name string) listed {
	info := &jetstream.StreamInfo{Config: jetstream.StreamConfig{Name: name}, Created: time.Now().UTC()}
	return listed{info: info, unavailable: true}
}

// list returns each stream that overlaps subject once, sorted by name.
func (c *Client) list(ctx context.Context, subject string) ([]listed, error) {
	if c.nc.MaxPayload() < listPageBytes {
		if all, local, err := c.listByName(ctx, subject); !local {
			return all, err
		}
	}

	return allPages(func(offset int) (map[string]listed, int, error) {
		p, err := readPage[*jetstream.StreamInfo](ctx, c, "STREAM.LIST", listTimeout, subject, offset)
		streams := map[string]listed{}
		for _, name := range p.Missing {
			streams[name] = nameOnly(name)
		}
		for _, info := range p.Streams { // has a missing stream too if all its servers are known to be down
			streams[info.Config.Name] = listedOf(info)
		}
		return streams, p.Total, err
	})
}

// allPages joins the pages of a listing that is sorted by name. The result has every stream that exists throughout.
// A deletion moves later streams to lower offsets, so a page counts only if it overlaps the names before it.
func allPages[T any](read func(offset int) (byName map[string]T, total int, err error)) ([]T, error) {
	found := map[string]T{}
	reached := "" // no stream up to this name was missed
	back := pageOverlap
	for offset := 0; ; {
		streams, total, err := read(offset)
		if err != nil {
			return nil, err
		}

		names := slices.Sorted(maps.Keys(streams))
		overlaps := len(names) > 0 && names[0] <= reached
		if offset > 0 && !overlaps {
			back = min(4*back, offset)
			offset -= back
			continue
		}

		maps.Copy(found, streams)
		if len(names) == 0 || offset+len(names) >= total {
			break
		}
		reached = max(reached, names[len(names)-1])
		offset += max(len(names)-pageOverlap, 1)
		back = pageOverlap
	}

	all := make([]T, 0, len(found))
	for _, name := range slices.Sorted(maps.Keys(found)) {
		all = append(all, found[name])
	}
	return all, nil
}

// listPage is a reply to STREAM.LIST or STREAM.NAMES.
type listPage[T any] struct {
	Total   int                 `json:"total"`
	Streams []T                 `json:"streams"`
	Missing []string            `json:"missing"`
	Error   *jetstream.APIError `json:"error"`
}

func readPage[T any](
	ctx context.Context, c *Client, api string, timeout time.Duration, subject string, offset int,
) (p listPage[T], err error) {
	body, err := json.Marshal(map[string]any{"subject": subject, "offset": offset})
	if err != nil {
		return p, err
	}

	request := func(ctx context.Context) error {
		reply, err := natsperm.Request(ctx, c.nc, &nats.Msg{Subject: c.prefix + api, Data: body})
		if err != nil {
			return err
		}

		p = listPage[T]{}
		if err := json.Unmarshal(reply.Data, &p); err != nil {
			return fmt.Errorf("decode the reply to %s: %w", api, err)
		}
		if p.Error != nil {
			return p.Error
		}
		return nil
	}
	err = c.retry(ctx, func() error { return c.onceWithin(ctx, timeout, request) })
	return p, err
}

// errLocal ends the requests of listByName.
var errLocal = errors.New("the streams are local")

// listByName lists streams with a request for each, for a connection whose max_payload is below listPageBytes. It
// stops and reports local if the streams are on the connection's own server or cluster.
func (c *Client) listByName(ctx context.Context, subject string) (all []listed, local bool, err error) {
	names, err := allPages(func(offset int) (map[string]string, int, error) {
		p, err := readPage[string](ctx, c, "STREAM.NAMES", requestTimeout, subject, offset)
		names := map[string]string{}
		for _, name := range p.Streams {
			names[name] = name
		}
		return names, p.Total, err
	})
	if err != nil || len(names) == 0 {
		return nil, false, err
	}

	all = make([]listed, len(names))
	all[0], err = c.listOne(ctx, names[0]) // by itself, since it usually tells whether the streams are local
	if err == nil {
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(lookUpsAtOnce)
		for i := 1; i < len(names); i++ {
			g.Go(func() (err error) {
				all[i], err = c.listOne(ctx, names[i])
				return err
			})
		}
		err = g.Wait()
	}

	switch {
	case errors.Is(err, errLocal):
		return nil, true, nil
	case err != nil:
		return nil, false, err
	}
	return slices.DeleteFunc(all, func(s listed) bool { return s.info == nil }), false, nil
}

// listOne returns a stream's entry without waiting for an election, or errLocal. A deleted stream has no info.
func (c *Client) listOne(ctx context.Context, name string) (entry listed, err error) {
	err = c.retry(ctx, func() error {
		var s jetstream.Stream
		err := c.once(ctx, func(ctx context.Context) (err error) {
			s, err = c.js.Stream(ctx, name)
			return err
		}, c.prefix+"STREAM.INFO."+name)

		code := codeOf(err)
		silent := errors.Is(err, nats.ErrTimeout) && c.nc.IsConnected()
		switch {
		case errors.Is(err, ErrNotFound):
		case silent, code == codeNoLeader, code == codeOffline, code == codeOfflineReason:
			entry = nameOnly(name)
		case err != nil:
			return err
		case jsapi.Local(c.nc, s.CachedInfo()):
			return errLocal
		default:
			entry = listedOf(s.CachedInfo())
		}
		return nil
	})
	return entry, err
}
