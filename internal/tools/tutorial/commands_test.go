//go:build unix

package tutorial

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold/internal/testkit/natstest"
)

// What the stand-ins for commands are told by the environment.
const (
	envRepository = "FOLD"                 // the path of this repository
	envNATS       = "TUTORIAL_NATS_ADDR"   // a file with the server's address, which is there while the server runs
	envRouter     = "TUTORIAL_ROUTER_ADDR" // a file with the router's address
)

const module = "github.com/typedfold/fold"

// TestMain is the test, or one of the commands when the test binary is called by its name.
func TestMain(m *testing.M) {
	commands := map[string]func(args []string) error{"nats-server": natsServer, "curl": curl}
	command := commands[filepath.Base(os.Args[0])]
	if command == nil || os.Getenv(envRepository) == "" {
		os.Exit(m.Run())
	}
	if err := command(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, filepath.Base(os.Args[0])+":", err)
		os.Exit(1)
	}
}

// natsServer runs until it is told to end.
func natsServer(args []string) error {
	fs := flag.NewFlagSet("nats-server", flag.ContinueOnError)
	jetStream, dir := fs.Bool("js", false, ""), fs.String("sd", "", "")
	host, port := fs.String("a", "0.0.0.0", ""), fs.String("p", "4222", "")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if addr := *host + ":" + *port; addr != shownNATS {
		return fmt.Errorf("the page's server listens on %s, want %s", addr, shownNATS)
	}
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, syscall.SIGTERM)
	s, err := natstest.Start(natstest.Options{StoreDir: *dir, StartTimeout: time.Minute, Tune: func(o *server.Options) { o.JetStream = *jetStream }})
	if err != nil {
		return err
	}
	file := os.Getenv(envNATS)
	if err := writeWhole(file, s.Addr()); err != nil {
		return err
	}
	<-ended
	return errors.Join(os.Remove(file), s.Shutdown())
}

// writeWhole writes a file that others read meanwhile.
func writeWhole(file, text string) error {
	if err := os.WriteFile(file+".new", []byte(text), 0o600); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

// curl prints what the router answers. It knows -s, and nothing else.
func curl(args []string) error {
	if len(args) != 2 || args[0] != "-s" {
		return fmt.Errorf("the arguments are %q, not -s and an address", args)
	}
	path, ok := strings.CutPrefix(args[1], shownAddr)
	if !ok {
		return fmt.Errorf("%s is not at %s", args[1], shownAddr)
	}
	addr, err := os.ReadFile(os.Getenv(envRouter))
	if err != nil {
		return err
	}
	c := http.Client{Timeout: time.Minute}
	res, err := c.Get("http://" + string(addr) + path)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	_, err = io.Copy(os.Stdout, res.Body)
	return err
}
