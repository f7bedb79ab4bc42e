package partitions

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit/natstest"
)

const (
	size    = 3                    // servers
	latency = 2 * time.Millisecond // of a route, in each direction
)

// cluster is three nats-server processes that reach each other only through relays. Clients dial them directly.
type cluster struct {
	servers [size]*natstest.Process
	admins  [size]jetstream.JetStream   // plain nats.go, each on one server
	routes  [size][size]*natstest.Relay // that one server dials, to another one
	wall    *natstest.Relay             // the route address that servers advertise; it leads nowhere
	addrs   [size]atomic.Value          // of the routes, once a server has its port
	monitor http.Client
	version natstest.Version
}

func serverName(i int) string { return fmt.Sprint("nats-", i) }

// start starts the servers, with their files in dir. The caller must call close, also after an error.
func (c *cluster) start(v natstest.Version, dir string) (err error) {
	c.version = v
	c.monitor.Transport = new(http.Transport) // without a proxy
	if c.wall, err = natstest.StartRelay(natstest.Quality{}, func() string { return "" }); err != nil {
		return err
	}
	c.wall.Set(natstest.Silent) // after a refusal, a server would dial again at once
	for i := range size {
		var routes []string
		for _, j := range others(i) {
			target := func() string { addr, _ := c.addrs[j].Load().(string); return addr }
			if c.routes[i][j], err = natstest.StartRelay(natstest.Quality{Delay: latency}, target); err != nil {
				return err
			}
			routes = append(routes, c.routes[i][j].URL())
		}
		config := fmt.Sprintf(`log_file: %q
http: "127.0.0.1:-1"
cluster {name: partitions, listen: "127.0.0.1:-1", advertise: %q, no_advertise: true, routes: [%q, %q]}`,
			filepath.Join(dir, serverName(i)+".log"), c.wall.Addr(), routes[0], routes[1])
		store := filepath.Join(dir, serverName(i))
		if err := os.Mkdir(store, 0o700); err != nil {
			return err
		}
		if c.servers[i], err = natstest.StartProcess(v, serverName(i), store, config); err != nil {
			return err
		}
		c.addrs[i].Store(c.servers[i].RouteAddr())
		nc, err := c.servers[i].Connect(nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond))
		if err != nil {
			return err
		}
		if c.admins[i], err = jetstream.New(nc); err != nil {
			nc.Close()
			return err
		}
	}
	return nil
}

// restart starts a server that was killed, and waits for its admin's connection.
func (c *cluster) restart(ctx context.Context, i int) error {
	if err := c.servers[i].Restart(c.version); err != nil {
		return err
	}
	c.addrs[i].Store(c.servers[i].RouteAddr())
	return retry(ctx, c.admins[i].Conn().FlushWithContext)
}

func (c *cluster) close() {
	for i := range size {
		if c.admins[i] != nil {
			c.admins[i].Conn().Close()
		}
		for _, r := range c.routes[i] {
			if r != nil {
				r.Close()
			}
		}
	}
	for _, s := range c.servers {
		if s != nil {
			s.Kill()
		}
	}
	if c.wall != nil {
		c.wall.Close()
	}
	c.monitor.CloseIdleConnections()
}

// index returns the number of the server with a name.
func (c *cluster) index(name string) int {
	return slices.IndexFunc(c.servers[:], func(s *natstest.Process) bool { return s.Name == name })
}

// others returns the two servers other than i.
func others(i int) [2]int { return [2]int{(i + 1) % size, (i + 2) % size} }

// between returns the relays between two servers. Either server may have dialled a route.
func (c *cluster) between(i, j int) []*natstest.Relay {
	return []*natstest.Relay{c.routes[i][j], c.routes[j][i]}
}

// urls returns the servers of a client. The first three clients know one server each, as behind a sidecar. The next
// three begin on those too, but know all.
func (c *cluster) urls(client int) string {
	urls := []string{c.servers[client%size].URL()}
	if client >= size {
		for _, j := range others(client) {
			urls = append(urls, c.servers[j].URL())
		}
	}
	return strings.Join(urls, ",")
}

// view is what one server believes.
type view struct {
	metaLeader string
	leaders    map[string]string // by stream
	last       map[string]uint64 // the last sequence of its replica, by stream
}

// view asks a server's monitoring port, which answers during a partition too.
func (c *cluster) view(ctx context.Context, i int) (view, error) {
	url := "http://" + c.servers[i].MonitorAddr() + "/jsz?accounts=true&streams=true"
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return view{}, err
	}
	response, err := c.monitor.Do(request)
	if err != nil {
		return view{}, err
	}
	defer func() { _ = response.Body.Close() }()
	var jsz struct {
		Meta     struct{ Leader string } `json:"meta_cluster"`
		Accounts []struct {
			Streams []struct {
				Name    string
				Cluster struct{ Leader string }
				State   jetstream.StreamState
			} `json:"stream_detail"`
		} `json:"account_details"`
	}
	if err := json.NewDecoder(response.Body).Decode(&jsz); err != nil {
		return view{}, fmt.Errorf("read %s: %w", url, err)
	}
	v := view{jsz.Meta.Leader, map[string]string{}, map[string]uint64{}}
	for _, account := range jsz.Accounts {
		for _, s := range account.Streams {
			v.leaders[s.Name], v.last[s.Name] = s.Cluster.Leader, s.State.LastSeq
		}
	}
	return v, nil
}

// agree waits until all servers follow the same leaders. It returns those, with the highest sequence of each stream.
func (c *cluster) agree(ctx context.Context, streams ...string) (agreed view, err error) {
	err = retry(ctx, func(ctx context.Context) error {
		for i := range size {
			v, err := c.view(ctx, i)
			if err != nil {
				return err
			}
			if i == 0 {
				agreed = v
			}
			same := v.metaLeader != "" && v.metaLeader == agreed.metaLeader
			for _, s := range streams {
				same = same && v.leaders[s] != "" && v.leaders[s] == agreed.leaders[s]
				agreed.last[s] = max(agreed.last[s], v.last[s])
			}
			if !same {
				return fmt.Errorf("%s sees %+v, and %s sees %+v", serverName(0), agreed, serverName(i), v)
			}
		}
		return nil
	})
	if err != nil {
		err = fmt.Errorf("wait for leaders: %w", err)
	}
	return agreed, err
}

// stepDown asks a stream's leader to make way for a server. Only a later view shows whether it has.
func (c *cluster) stepDown(stream string, successor int) {
	var request []byte
	if c.version.AtLeast(11) { // an older server refuses a preference, and picks at random
		request = fmt.Appendf(nil, `{"placement":{"preferred":%q}}`, serverName(successor))
	}
	_, _ = c.admins[successor].Conn().Request("$JS.API.STREAM.LEADER.STEPDOWN."+stream, request, time.Second)
}

// message is a message of a stream, as the JetStream API gives it.
type message struct {
	Subject string
	Seq     uint64
	Time    time.Time
	Header  []byte `json:"hdrs"`
	Data    []byte
}

// scan reads a whole stream from its leader, with nats.go alone. It uses no consumer, since that may be placed on a
// replica which is stuck in its catch-up after a partition.
func (c *cluster) scan(ctx context.Context, stream string) (all []message, _ error) {
	v, err := c.agree(ctx, stream)
	if err != nil {
		return nil, err
	}
	nc := c.admins[c.index(v.leaders[stream])].Conn()
	for seq := uint64(1); seq <= v.last[stream]; seq = all[len(all)-1].Seq + 1 {
		if err := retry(ctx, func(ctx context.Context) error {
			request := fmt.Appendf(nil, `{"seq":%d,"next_by_subj":">"}`, seq)
			reply, err := nc.RequestWithContext(ctx, "$JS.API.STREAM.MSG.GET."+stream, request)
			if err != nil {
				return err
			}
			var got struct{ Message message }
			if json.Unmarshal(reply.Data, &got) != nil || got.Message.Seq < seq {
				return fmt.Errorf("the answer is %s", reply.Data)
			}
			all = append(all, got.Message)
			return nil
		}); err != nil {
			return nil, fmt.Errorf("read sequence %d of %d from %s: %w", seq, v.last[stream], stream, err)
		}
	}
	return all, nil
}

const (
	patience   = 2 * time.Minute  // bounds each wait that should end by itself
	tryTimeout = 10 * time.Second // bounds one try of it, since a request during an election gets no answer
)

// retry calls try until it succeeds, and returns its last error if ctx or the patience ends first.
func retry(ctx context.Context, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		one, cancel := context.WithTimeout(ctx, tryTimeout)
		err := try(one)
		cancel()
		if err == nil || !pause(ctx, 50*time.Millisecond) {
			return err
		}
	}
}

// pause lets time pass, and reports whether ctx is still live.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
