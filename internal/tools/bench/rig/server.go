package rig

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Server is a child that listens on the loopback.
type Server struct {
	*Process
	URL string
}

// StartNATS starts Program("nats-server") with its data in dir. settings are further lines of its jetstream block.
func StartNATS(dir string, settings ...string) Server { return startNATS("", dir, settings...) }

func startNATS(cluster, dir string, settings ...string) Server {
	const form = "host: 127.0.0.1\nport: -1\n%sjetstream {\nstore_dir: %q\n%s\n}\n"
	config := filepath.Join(TempDir(), "nats.conf")
	Check(os.WriteFile(config, fmt.Appendf(nil, form, cluster, dir, strings.Join(settings, "\n")), 0o600))
	p := Start(Program("nats-server"), "-c", config)
	address := p.AwaitLog(`(?s)client connections on (\S+).*Server is ready`)[1]
	return Server{p, "nats://" + address}
}

// Stop lets the server save its state and end.
func (s Server) Stop() {
	s.check(s.cmd.Process.Signal(os.Interrupt))
	s.Process.Stop()
}
