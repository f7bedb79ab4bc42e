package life

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit/natstest"
)

const serverCount = 3

// server is one nats-server. It picks its own ports at each start, so all others reach it through links.
type server struct {
	name    string
	routes  *natstest.Relay
	process *process

	mu    sync.Mutex
	ports ports
}

// ports is the file in which a server names its addresses. It is empty while the server is down.
type ports struct{ Nats, Cluster []string }

func (s *server) setPorts(p ports) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ports = p
}

func (s *server) clientAddr() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return hostPort(s.ports.Nats)
}

func (s *server) routeAddr() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return hostPort(s.ports.Cluster)
}

func hostPort(urls []string) string {
	if len(urls) == 0 {
		return ""
	}
	return strings.TrimPrefix(urls[0], "nats://")
}

func (s *server) kill() {
	s.setPorts(ports{})
	s.process.Kill()
}

func (s *server) stop(ctx context.Context) error {
	s.setPorts(ports{})
	return s.process.stop(ctx)
}

const serverConfig = `server_name: %q
listen: "127.0.0.1:-1"
ports_file_dir: %[2]q
jetstream { store_dir: %[2]q, max_file_store: 4GB, max_memory_store: 256MB }
`

const clusterConfig = `cluster { name: life, listen: "127.0.0.1:-1", advertise: %q, no_advertise: true, pool_size: -1, routes: [%s] }
%s
`

func (w *world) startCluster(ctx context.Context) (err error) {
	if w.accounts, err = w.accountsConfig(ctx); err != nil {
		return err
	}
	for i := range serverCount {
		s := &server{name: fmt.Sprint("server-", i)}
		if s.routes, err = w.newLink(natstest.Quality{}, s.routeAddr); err != nil {
			return err
		}
		w.servers = append(w.servers, s)
	}
	for _, s := range w.servers {
		if err := w.startServer(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// startServer starts a server of the cluster.
func (w *world) startServer(ctx context.Context, s *server) (err error) {
	var routes []string
	for _, other := range w.servers {
		if other != s {
			routes = append(routes, fmt.Sprintf(`"nats://%s"`, other.routes.Addr()))
		}
	}
	return w.startServerWith(ctx, s, fmt.Sprintf(clusterConfig, s.routes.Addr(), strings.Join(routes, ", "), w.accounts))
}

// startServerWith starts a server on its files, and waits until it has its ports.
func (w *world) startServerWith(ctx context.Context, s *server, moreConfig string) error {
	dir := filepath.Join(w.dir, dataDir, s.name)
	config := fmt.Sprintf(serverConfig, s.name, dir) + moreConfig
	file := filepath.Join(dir, "server.conf")
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(file, []byte(config), 0o600)); err != nil {
		return err
	}
	cmd := exec.Command(w.serverBinary, "-c", file)
	p, err := startProcess(s.name, cmd, w.logOf(s.name), w.fail)
	if err != nil {
		return err
	}
	s.process = p
	portsFile := filepath.Join(dir, fmt.Sprintf("%s_%d.ports", filepath.Base(cmd.Path), cmd.Process.Pid))
	return await(ctx, "the ports of "+s.name, func(context.Context) error {
		text, err := os.ReadFile(portsFile)
		if err != nil {
			return err
		}
		var p ports
		if err := json.Unmarshal(text, &p); err != nil {
			return err
		}
		s.setPorts(p)
		return nil
	})
}

// linksToServers returns a new link to each server, and their URLs.
func (w *world) linksToServers(q natstest.Quality) (links []*natstest.Relay, urls string, err error) {
	var list []string
	for _, s := range w.servers {
		l, err := w.newLink(q, s.clientAddr)
		if err != nil {
			return nil, "", err
		}
		links, list = append(links, l), append(list, l.URL())
	}
	return links, strings.Join(list, ","), nil
}

// leaderOf returns the server that leads a bucket.
func (w *world) leaderOf(ctx context.Context, bucket string) (leader *server, err error) {
	err = await(ctx, "a leader of "+bucket, func(ctx context.Context) error {
		cluster, err := w.clusterOf(ctx, bucket)
		if err != nil {
			return err
		}
		for _, s := range w.servers {
			if s.name == cluster.Leader {
				leader = s
			}
		}
		return nil
	})
	return leader, err
}

func (w *world) clusterOf(ctx context.Context, bucket string) (*jetstream.ClusterInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, lostRequest)
	defer cancel()
	stream, err := w.js.Stream(ctx, "KV_"+bucket)
	if err != nil {
		return nil, err
	}
	cluster := stream.CachedInfo().Cluster
	if cluster == nil || cluster.Leader == "" {
		return nil, fmt.Errorf("bucket %s has no leader", bucket)
	}
	return cluster, nil
}

// awaitWhole waits until each of the buckets has a leader, and is current on all servers.
func (w *world) awaitWhole(ctx context.Context, buckets []string) error {
	return await(ctx, "a whole cluster", func(ctx context.Context) error {
		for _, bucket := range buckets {
			cluster, err := w.clusterOf(ctx, bucket)
			if err != nil {
				return err
			}
			for _, replica := range cluster.Replicas {
				if replica.Offline || !replica.Current {
					return fmt.Errorf("bucket %s is not current on %s", bucket, replica.Name)
				}
			}
		}
		return nil
	})
}
