//go:build ignore

package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

var (
	procsMu sync.Mutex
	procs   []*proc
)

// proc is a server or a child of this program.
type proc struct {
	cmd    *exec.Cmd
	stdin  io.Writer
	lines  chan string
	killed sync.Once
}

func start(cmd *exec.Cmd) *proc {
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")} // no proxies, and no settings of etcd or NATS
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p := &proc{cmd: cmd, stdin: get(cmd.StdinPipe()), lines: make(chan string, 16)}
	out := bufio.NewScanner(get(cmd.StdoutPipe()))
	must(cmd.Start())
	procsMu.Lock()
	procs = append(procs, p)
	procsMu.Unlock()
	go func() {
		defer close(p.lines)
		for out.Scan() {
			p.lines <- out.Text()
		}
	}()
	return p
}

// kill is kill -9. It returns the time of the signal.
func (p *proc) kill() time.Time {
	at := time.Now()
	p.killed.Do(func() {
		_ = p.cmd.Process.Kill()
		_ = p.cmd.Wait()
	})
	return at
}

func stopAll() {
	procsMu.Lock()
	defer procsMu.Unlock()
	for i := len(procs) - 1; i >= 0; i-- { // clients before their servers
		procs[i].kill()
	}
	procs = nil
}

func (p *proc) send(line string) { get(fmt.Fprintln(p.stdin, line)) }

// expect waits for a child to say word, and returns the time at which it did.
func (p *proc) expect(word string) time.Time {
	select {
	case line := <-p.lines:
		said, at, _ := strings.Cut(line, " ")
		if said != word {
			broken("%v said %q and not %q", p.cmd.Args[1:], line, word)
		}
		return time.Unix(0, get(strconv.ParseInt(at, 10, 64)))
	case <-time.After(time.Minute):
		broken("%v did not say %q", p.cmd.Args[1:], word)
		return time.Time{}
	}
}

func say(word string) { fmt.Println(word, time.Now().UnixNano()) }

// cpu returns the user and system time of the process, in steps of 10 ms.
func (p *proc) cpu() time.Duration {
	stat := string(get(os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid))))
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	return time.Duration(get(strconv.Atoi(fields[11]))+get(strconv.Atoi(fields[12]))) * 10 * time.Millisecond
}

// server is a running nats-server (kind "fold") or etcd.
type server struct {
	kind, addr string
	*proc
}

func startBoth() [2]server { return [2]server{startNATS(""), startEtcd()} }

func startNATS(jetstream string) server {
	dir, addr := tempDir(), freeAddr()
	conf := filepath.Join(dir, "nats.conf")
	must(os.WriteFile(conf, fmt.Appendf(nil, "listen: %q\njetstream {\nstore_dir: %q\n%s\n}\n", addr, dir, jetstream), 0o600))
	return listening(server{"fold", addr, start(exec.Command("nats-server", "-c", conf))})
}

func startEtcd() server {
	addr := freeAddr()
	client, peer := "http://"+addr, "http://"+freeAddr()
	s := listening(server{"etcd", addr, start(exec.Command("etcd", "--name", "one", "--data-dir", tempDir(),
		"--listen-client-urls", client, "--advertise-client-urls", client,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "one="+peer))})
	n := s.policy("first")
	defer n.close()
	n.put(rule(0)) // waits for its leader
	return s
}

func listening(s server) server {
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if c, err := net.Dial("tcp", s.addr); err == nil {
			c.Close()
			return s
		}
	}
	broken("the server for %s does not listen", s.kind)
	return s
}

// child starts this program in a role, as a client of the server.
func (s server) child(role, name string, ttl time.Duration) *proc {
	cmd := exec.Command(get(os.Executable()), "-dir", *dataDir, "-role", role, s.kind, s.addr, name, ttl.String())
	cmd.Stderr = os.Stderr
	return start(cmd)
}

func freeAddr() string {
	l := get(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	return l.Addr().String()
}

func tempDir() string { return get(os.MkdirTemp(*dataDir, "d")) }

func firstLine(name string, args ...string) string {
	line, _, _ := strings.Cut(string(get(exec.Command(name, args...).Output())), "\n")
	return line
}

func load() string { return strings.Fields(string(get(os.ReadFile("/proc/loadavg"))))[0] }

func fsyncMillis() float64 {
	f := get(os.Create(filepath.Join(tempDir(), "probe")))
	defer f.Close()
	var took []float64
	for range 50 {
		began := time.Now()
		get(f.Write(make([]byte, 200)))
		must(f.Sync())
		took = append(took, millis(time.Since(began)))
	}
	return quantile(took, 0.5)
}
