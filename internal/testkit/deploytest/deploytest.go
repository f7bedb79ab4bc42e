// Package deploytest reads the command lines and probes in deploy/, so that each program's tests can run them.
package deploytest

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"
)

// Service is a program as one file deploys it.
type Service struct {
	File   string
	Args   []string
	Probes []Probe

	provided []string      // files and directories that the deployment provides
	kill     time.Duration // from SIGTERM to SIGKILL; 0 if the file does not set it
}

// Probe is a GET of the kubelet or Prometheus that must succeed. Flag is the flag with the address of its port.
type Probe struct {
	Scheme, Flag, Path string
	HasToken           bool
}

// Read returns the services of the files that match the patterns, which are relative to dir.
func Read(t *testing.T, dir string, patterns ...string) (all []Service) {
	t.Helper()
	for _, pattern := range patterns {
		files, err := filepath.Glob(filepath.Join(dir, pattern))
		if len(files) == 0 {
			t.Fatalf("no file matches %s: %v", pattern, err)
		}
		for _, file := range files {
			s := Service{File: filepath.Base(file)}
			switch filepath.Ext(file) {
			case ".yaml":
				s.manifest(t, file)
			case ".conf":
				name, _, _ := strings.Cut(s.File, "-")
				s.unit(t, read(t, filepath.Join(filepath.Dir(file), name+".service"))+read(t, file))
			case ".service":
				s.unit(t, read(t, file))
			default:
				s.image(t, read(t, file))
			}
			all = append(all, s)
		}
	}
	return all
}

// Local returns the arguments for a run in a test. Addresses become free ports of the loopback, and NATS URLs natsURL. A
// path becomes the entry of files for its base name, or a temporary one.
//
// The test fails if the deployment does not provide a path, or kills the program before it has drained.
func (s Service) Local(t *testing.T, natsURL string, files map[string]string) []string {
	t.Helper()
	args := slices.Clone(s.Args)
	for i, arg := range args {
		flag, value, ok := strings.Cut(arg, "=")
		switch {
		case i == 0 && !strings.HasPrefix(arg, "-"):
			continue // a subcommand
		case !ok:
			t.Fatalf("write %s as --flag=value", arg)
		case strings.Contains(value, "://"):
			value = natsURL
		case strings.Contains(value, ":"):
			value = "127.0.0.1:0"
		case strings.Contains(value, "/"):
			if !slices.Contains(s.provided, value) && !slices.Contains(s.provided, path.Dir(value)) {
				t.Errorf("%s is not in %q", arg, s.provided)
			}
			value = localFile(t, path.Base(value), files)
		case flag == "--drain" || flag == "--grace":
			if d, _ := time.ParseDuration(value); d >= s.kill {
				t.Errorf("%s, but the program is killed after %v", arg, s.kill)
			}
		}
		args[i] = flag + "=" + value
	}
	return args
}

func localFile(t *testing.T, name string, files map[string]string) string {
	if file, ok := files[name]; ok {
		return file
	}
	file := filepath.Join(t.TempDir(), name)
	if name == "nats.creds" {
		check(t, os.WriteFile(file, newCreds(t), 0o600))
	}
	return file
}

// newCreds returns the creds file of a new user.
func newCreds(t *testing.T) []byte {
	account, err := nkeys.CreateAccount()
	check(t, err)
	user, err := nkeys.CreateUser()
	check(t, err)
	public, err := user.PublicKey()
	check(t, err)
	seed, err := user.Seed()
	check(t, err)
	token, err := jwt.NewUserClaims(public).Encode(account)
	check(t, err)
	creds, err := jwt.FormatUserConfig(token, seed)
	check(t, err)
	return creds
}

func read(t *testing.T, file string) string {
	b, err := os.ReadFile(file)
	check(t, err)
	return string(b)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
