package life

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/proof/life/record"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

var (
	near    = natstest.Quality{}
	distant = natstest.Quality{Delay: 20 * time.Millisecond}
	narrow  = natstest.Quality{Delay: 5 * time.Millisecond, BitsPerSecond: 5_000_000}
)

// site is the place of a node: what it does, and how it reaches NATS.
type site struct {
	role    record.Role
	quality natstest.Quality
	scope   record.Scope
}

var sites = []site{
	{record.Candidate, near, nil},
	{record.Candidate, distant, record.NarrowScope},
	{record.Candidate, narrow, nil},
	{record.Writer, near, nil},
	{record.Writer, near, record.NarrowScope},
	{record.Writer, distant, nil},
	{record.Writer, narrow, nil},
	{record.Writer, narrow, nil},
	{record.Reader, distant, record.NarrowScope},
	{record.Reader, narrow, nil},
}

// fewSites are the least that every event needs.
var fewSites = []site{
	{record.Candidate, near, nil},
	{record.Candidate, narrow, nil},
	{record.Writer, near, record.NarrowScope},
	{record.Reader, distant, nil},
}

// inMemorySite is the index of the site whose node has no disk, and may start empty. It is a candidate, which uses the
// most features, and has a fast link, since it loads every row at each start.
const inMemorySite = 0

// node is the process at a site, and its store.
type node struct {
	site
	index int
	links []*natstest.Relay
	urls  string
	// addr is that of the process's HTTP server, or nil while there is no process.
	addr atomic.Pointer[string]

	// An event holds mu for as long as it has the node. It guards the rest.
	mu      sync.Mutex
	disk    int // counts the replacements
	starts  int
	process *process
	// nextRelease is record.NodeConfig.NextRelease of the next process.
	nextRelease bool
	// whenReady is what the process read when it was first ready.
	whenReady record.View
}

// name returns the node's name in the fleet, such as n3a. It changes with the disk.
func (n *node) name() string { return fmt.Sprintf("n%d%s", n.index, diskName(n.disk)) }

func (n *node) inMemory() bool { return n.index == inMemorySite }

// nodesOnDisk returns the nodes that have a store in a directory.
func (w *world) nodesOnDisk() []*node {
	return slices.DeleteFunc(slices.Clone(w.nodes), (*node).inMemory)
}

func diskName(disk int) string { return strings.Repeat("z", disk/26) + string(rune('a'+disk%26)) }

func (n *node) kill() {
	n.addr.Store(nil)
	n.process.Kill()
}

func (n *node) stop(ctx context.Context) error {
	n.addr.Store(nil)
	return n.process.stop(ctx)
}

func (n *node) setLinks(state natstest.RelayState) {
	for _, l := range n.links {
		l.Set(state)
	}
}

// startNodes starts the candidates last, so that the first election finds other writers at work.
func (w *world) startNodes(ctx context.Context) (err error) {
	for i, s := range w.sites {
		n := &node{site: s, index: i}
		if n.links, n.urls, err = w.linksToServers(s.quality); err != nil {
			return err
		}
		w.nodes = append(w.nodes, n)
	}
	for _, candidates := range []bool{false, true} {
		errs := make([]error, len(w.nodes))
		var wg sync.WaitGroup
		for i, n := range w.nodes {
			if (n.role == record.Candidate) == candidates {
				wg.Go(func() { errs[i] = w.startNode(ctx, n) })
			}
		}
		wg.Wait()
		if err := errors.Join(errs...); err != nil {
			return err
		}
	}
	return nil
}

// spawnNode starts this program again as a node. It calls died if that ends by itself.
func (w *world) spawnNode(n *node, died func(error)) error {
	n.starts++
	name := fmt.Sprintf("%s-%d", n.name(), n.starts)
	config, err := json.Marshal(record.NodeConfig{
		Node: n.name(), Process: name, Site: n.index, Role: n.role, Scope: n.scope, NextRelease: n.nextRelease,
		Seed:    w.Seed<<32 | uint64(n.index)<<16 | uint64(n.starts),
		Servers: n.urls, Password: w.password, InMemory: n.inMemory(),
		Store: filepath.Join(w.dir, dataDir, n.name()), Records: filepath.Join(w.dir, recordsDir), AddressFile: w.addressFile(name),
	})
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), record.NodeEnv+"="+string(config))
	p, err := startProcess(name, cmd, w.logOf(name), func(err error) {
		n.addr.Store(nil)
		died(err)
	})
	if err != nil {
		return err
	}
	n.process = p
	return nil
}

func (w *world) addressFile(process string) string {
	return filepath.Join(w.dir, dataDir, process+".addr")
}

// startNode starts a node's process, and waits until that is ready.
func (w *world) startNode(ctx context.Context, n *node) error {
	if err := w.spawnNode(n, w.fail); err != nil {
		return err
	}
	return await(ctx, n.process.name+" to be ready", func(ctx context.Context) error {
		text, err := os.ReadFile(w.addressFile(n.process.name))
		addr, whole := strings.CutSuffix(string(text), "\n")
		if !whole {
			return errors.Join(errors.New("it has no address yet"), err)
		}
		n.addr.Store(&addr)
		return n.ask(ctx, "/ready", &n.whenReady)
	})
}

// ask calls the node's HTTP server.
func (n *node) ask(ctx context.Context, path string, answer any) error {
	addr := n.addr.Load()
	if addr == nil {
		return fmt.Errorf("node %d does not run", n.index)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+*addr+path, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(response.Body) // the status says enough
		return fmt.Errorf("node %d: %s: %s: %s", n.index, path, response.Status, strings.TrimSpace(string(text)))
	}
	return json.NewDecoder(response.Body).Decode(answer)
}

// awaitView has the node read until a view is as wanted. The node records each of them.
func (n *node) awaitView(ctx context.Context, what string, wanted func(record.View) bool) error {
	return await(ctx, fmt.Sprintf("node %d to %s", n.index, what), func(ctx context.Context) error {
		var v record.View
		if err := n.ask(ctx, "/look", &v); err != nil {
			return err
		}
		if !wanted(v) {
			return fmt.Errorf("not at cursor %d", v.Cursor)
		}
		return nil
	})
}
