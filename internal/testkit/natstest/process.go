package natstest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
)

// processTimeout bounds each wait for a process or a cluster of them.
const processTimeout = time.Minute

// Process is a nats-server with JetStream that runs as a child process. It is not safe for concurrent use.
type Process struct {
	// Name is the server's name, as in a stream's cluster info.
	Name string

	dir, config, addr string
	child             *Child
	log               *testkit.Log
	paused            bool
	ports             ports
}

// NewProcess runs version v until the test ends. config is added to the server's configuration file.
func NewProcess(tb testing.TB, v Version, config string) *Process {
	tb.Helper()
	p := newProcess(tb, "natstest", config)
	if err := p.Restart(v); err != nil {
		tb.Fatal(err)
	}
	return p
}

// StartProcess runs version v on a free port of the loopback, where there is no test. The server keeps its files in
// dir, which must exist. config is added to its configuration file. The caller must call Kill or Stop.
func StartProcess(v Version, name, dir, config string) (*Process, error) {
	p := &Process{Name: name, dir: dir, config: config, addr: "127.0.0.1:-1", log: new(testkit.Log)}
	if err := p.Restart(v); err != nil {
		return nil, err
	}
	return p, nil
}

func newProcess(tb testing.TB, name, config string) *Process {
	tb.Helper()
	testkit.Long(tb)
	addr := fmt.Sprintf("127.0.0.1:%d", freePort(tb))
	p := &Process{Name: name, dir: tb.TempDir(), config: config, addr: addr, log: testkit.NewLog(tb, name)}
	tb.Cleanup(p.Kill)
	return p
}

// URL returns the client URL, which is stable across restarts.
func (p *Process) URL() string { return "nats://" + p.addr }

// ports has the URLs on which a server listens, as its ports file lists them.
type ports struct{ Nats, Cluster, Monitoring []string }

// RouteAddr returns the host and port on which the server accepts routes, or "" if it is in no cluster.
func (p *Process) RouteAddr() string { return firstAddr(p.ports.Cluster) }

// MonitorAddr returns the host and port of the server's HTTP monitoring, or "" if that is off.
func (p *Process) MonitorAddr() string { return firstAddr(p.ports.Monitoring) }

func firstAddr(urls []string) (addr string) {
	if len(urls) > 0 {
		_, addr, _ = strings.Cut(urls[0], "://")
	}
	return addr
}

// Connect dials the server.
func (p *Process) Connect(options ...nats.Option) (*nats.Conn, error) {
	return Connect(p.URL(), options...)
}

// Kill ends the server at once, if it runs, and keeps its files.
func (p *Process) Kill() {
	if p.child != nil {
		p.child.Kill()
	}
}

// Stop shuts the server down cleanly, if it runs, and keeps its files.
func (p *Process) Stop() {
	if p.child != nil && !p.paused {
		ctx, cancel := context.WithTimeout(context.Background(), processTimeout)
		defer cancel()
		_ = p.child.Stop(ctx, os.Interrupt) // the log says why
	}
	p.Kill()
}

// Restart stops the server if it runs, and starts version v on the same port and files.
func (p *Process) Restart(v Version) error {
	binary, err := v.Binary(context.Background())
	if err != nil {
		return err
	}
	p.Stop()
	file := filepath.Join(p.dir, "server.conf")
	config := fmt.Sprintf("server_name: %q\nlisten: %q\nports_file_dir: %q\n%s\n", p.Name, p.addr, p.dir, p.config)
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		return fmt.Errorf("natstest: %w", err)
	}
	cmd := exec.Command(binary, "-c", file, "-js", "-sd", p.dir)
	cmd.Stderr = p.log
	child, err := StartChild(cmd, nil)
	if err != nil {
		return fmt.Errorf("natstest: %w", err)
	}
	p.child, p.paused = child, false
	if err := p.awaitPort(); err != nil {
		p.Kill()
		return fmt.Errorf("natstest: nats-server %s: %w\n%s", v, err, p.log.String())
	}
	return nil
}

// awaitPort reads the address from the file that the server writes once it has all its ports.
func (p *Process) awaitPort() error {
	file := filepath.Join(p.dir, fmt.Sprintf("%s_%d.ports", filepath.Base(p.child.cmd.Path), p.child.cmd.Process.Pid))
	ctx, cancel := context.WithTimeout(context.Background(), processTimeout)
	defer cancel()
	var ports ports
	err := testkit.Poll(ctx, func() bool {
		select {
		case <-p.child.exited:
			return true
		default:
			data, err := os.ReadFile(file)
			return err == nil && json.Unmarshal(data, &ports) == nil && len(ports.Nats) > 0
		}
	})
	if err != nil {
		return fmt.Errorf("not listening after %v", processTimeout)
	}
	if len(ports.Nats) == 0 {
		return errors.New("exited")
	}
	p.addr, p.ports = firstAddr(ports.Nats), ports
	return nil
}

// Processes is a cluster of child processes.
type Processes []*Process

// NewProcesses runs a cluster of n servers of version v until the test ends, and waits until it can place n replicas.
// config is added to each server's configuration file; it must allow clients without credentials.
func NewProcesses(tb testing.TB, v Version, n int, config string) Processes {
	tb.Helper()
	return NewProcessesWith(tb, v, slices.Repeat([]string{config}, n))
}

// NewProcessesWith is NewProcesses with one server for each of configs.
func NewProcessesWith(tb testing.TB, v Version, configs []string) Processes {
	tb.Helper()
	c, err := startProcesses(tb, v, configs)
	for try := 1; err != nil && try < clusterTries; try++ {
		tb.Logf("starting another cluster: %v", err)
		for _, p := range c {
			p.Kill()
		}
		c, err = startProcesses(tb, v, configs)
	}
	if err != nil {
		tb.Fatal(err)
	}
	return c
}

// startProcesses joins every server through the first, so that none dials a port that the cluster has not bound yet.
// After a restart a server has routes to all. Two servers share one route, so they are either fully connected or not.
func startProcesses(tb testing.TB, v Version, configs []string) (Processes, error) {
	var c Processes
	var addrs []string
	configOf := func(i int, routes []string) string {
		return fmt.Sprintf("cluster { name: natstest, pool_size: -1, listen: %q, routes: [\"nats://%s\"] }\n%s",
			addrs[i], strings.Join(routes, `", "nats://`), configs[i])
	}
	for i := range configs {
		addrs = append(addrs, fmt.Sprintf("127.0.0.1:%d", freePort(tb)))
		c = append(c, newProcess(tb, fmt.Sprint("natstest-", i), configOf(i, addrs[:1])))
		if err := c[i].Restart(v); err != nil {
			return c, err
		}
		if err := c[i].awaitPeers(i); err != nil {
			return c, err
		}
	}
	for i, p := range c {
		p.config = configOf(i, addrs)
	}
	return c, c.Wait()
}

// awaitPeers waits until the server has routes to n others. Servers that join at the same time can miss each other.
func (p *Process) awaitPeers(n int) error {
	return Processes{p}.retry(func(_ context.Context, js jetstream.JetStream) error {
		if got := len(js.Conn().DiscoveredServers()); got < n {
			return fmt.Errorf("%s has %d of %d peers", p.Name, got, n)
		}
		return nil
	})
}

// URL returns the comma-separated URLs of all servers.
func (c Processes) URL() string {
	var urls []string
	for _, p := range c {
		urls = append(urls, p.URL())
	}
	return strings.Join(urls, ",")
}

// Wait waits until all servers have routes to each other, and a stream can be created with a replica on every one.
func (c Processes) Wait() error {
	// The routes come first. Since 2.12 a replica can be placed on a server that is away. When its route comes back, the
	// others forget its capacity, and place nothing on it until its next report.
	for _, p := range c {
		if err := p.awaitPeers(len(c) - 1); err != nil {
			return err
		}
	}
	// Real time: a server reports its capacity at most once a second, so one that has just joined may lack a report.
	// If it becomes the JetStream leader in that second, it refuses streams that the leader before it could place.
	// Only the system account can see those reports.
	time.Sleep(time.Second)

	const name = "NATSTEST_READY"
	if err := c.retry(func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Replicas: len(c), Storage: jetstream.MemoryStorage})
		return err
	}); err != nil {
		return err
	}
	return c.retry(func(ctx context.Context, js jetstream.JetStream) error {
		if err := js.DeleteStream(ctx, name); !errors.Is(err, jetstream.ErrStreamNotFound) {
			return err
		}
		return nil
	})
}

// RestartAll stops all servers, starts them as version v, and waits until every replica of the stream is current.
// nats-server 2.10 sometimes comes back with a replica that never answers its leader, so it may take several restarts.
func (c Processes) RestartAll(v Version, stream string) (err error) {
	areCurrent := func(ctx context.Context, js jetstream.JetStream) error {
		s, err := js.Stream(ctx, stream)
		if err != nil {
			return err
		}

		info := s.CachedInfo().Cluster
		isBehind := func(r *jetstream.PeerInfo) bool { return !r.Current }
		if info == nil || info.Leader == "" || slices.ContainsFunc(info.Replicas, isBehind) {
			return fmt.Errorf("stream %s has no leader, or a replica that is behind", stream)
		}
		return nil
	}

	for range clusterTries {
		for _, p := range c {
			p.Stop()
		}
		for _, p := range c {
			if err := p.Restart(v); err != nil {
				return err
			}
		}

		if err = c.Wait(); err != nil {
			continue
		}
		if err = c.retry(areCurrent); err == nil {
			return nil
		}
	}
	return err
}

// Leader waits until the stream has a leader, and returns it.
func (c Processes) Leader(stream string) (leader *Process, err error) {
	err = c.retry(func(ctx context.Context, js jetstream.JetStream) error {
		s, err := js.Stream(ctx, stream)
		if err != nil {
			return err
		}
		for _, p := range c {
			if info := s.CachedInfo().Cluster; info != nil && info.Leader == p.Name {
				leader = p
				return nil
			}
		}
		return fmt.Errorf("stream %s has no leader", stream)
	})
	return leader, err
}

// retry calls try until it succeeds.
func (c Processes) retry(try func(context.Context, jetstream.JetStream) error) error {
	nc, err := Connect(c.URL(), nats.RetryOnFailedConnect(true))
	if err != nil {
		return fmt.Errorf("natstest: %w", err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return fmt.Errorf("natstest: %w", err)
	}
	all, cancel := context.WithTimeout(context.Background(), processTimeout)
	defer cancel()
	succeeds := func() bool {
		// Real time: it limits one try, since a request during an election gets no answer.
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		err = try(ctx, js)
		return err == nil
	}
	if testkit.Poll(all, succeeds) != nil {
		return fmt.Errorf("natstest: cluster not ready after %v: %w", processTimeout, err)
	}
	return nil
}
