package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/sys/textin"
)

// login is the identity that one source names: the flags, the environment or a context. Sources are not mixed.
type login struct {
	Creds, NKey, User, Token string
	credsBase64              string
}

// natsContext is the JSON file that `nats context add` writes.
type natsContext struct {
	login
	URL, Password, CA, Cert, Key string
	Domain                       string `json:"jetstream_domain"`
	APIPrefix                    string `json:"jetstream_api_prefix"`
	InboxPrefix                  string `json:"inbox_prefix"`
	TLSFirst                     bool   `json:"tls_first"`
}

// loadContext returns the context to use, or the zero value for none. The selected context applies only if no server is
// named, so that its credentials go to no other server.
func (f *serverFlags) loadContext(env func(string) string) (natsContext, error) {
	name, config := f.context, env("XDG_CONFIG_HOME")
	if config == "" && home(env) != "" {
		config = filepath.Join(home(env), ".config")
	}
	if name == "" && !f.noContext {
		name = env("NATS_CONTEXT")
		if name == "" && config != "" && cmp.Or(f.server, env("NATS_URL")) == "" {
			// As for nats, none is selected if the file can't be opened.
			selected, err := textin.ReadFile(filepath.Join(config, "nats", "context.txt"))
			if errors.As(err, new(*textin.EncodingError)) {
				return natsContext{}, cli.Usage("or connect with --no-context", "the selected context: %w", err)
			}
			name = strings.TrimSpace(string(selected))
		}
	}
	if name == "" {
		return natsContext{}, nil
	}
	path := name
	if filepath.Base(name) == name && filepath.Ext(name) != ".json" {
		path = filepath.Join(config, "nats", "context", name+".json")
	}
	c, err := readContext(path, env)
	if err != nil {
		return c, cli.Usage("nats context ls lists the contexts; or connect with --no-context, --server and the other flags", "context %q: %w", name, err)
	}
	return c, nil
}

// warnOfOverriddenContext reports that NATS_URL takes the command to another server than its --context names.
func (p *program) warnOfOverriddenContext() {
	f := p.serverChoice()
	url := p.env("NATS_URL")
	if f.context == "" || f.server != "" || url == "" {
		return
	}
	if c, err := f.loadContext(p.env); err == nil && c.URL != "" && c.URL != url { // the connection reports an error
		fmt.Fprintf(p.Stderr, "fold: warning: the server is that of NATS_URL, and not that of context %q; to use the context's, unset NATS_URL\n", f.context)
	}
}

func home(env func(string) string) string { return cmp.Or(env("HOME"), env("USERPROFILE")) }

// secretReference matches values that the nats command looks up elsewhere.
var secretReference = regexp.MustCompile(`^((nsc|op|env|file)://|data:)`)

func readContext(path string, env func(string) string) (c natsContext, err error) {
	text, err := textin.ReadFile(path)
	if err != nil {
		return c, err
	}
	var all map[string]any
	if err := cmp.Or(json.Unmarshal(text, &c), json.Unmarshal(text, &all)); err != nil {
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok { // its text may quote a part of a password
			return c, fmt.Errorf("%s: invalid JSON at byte %d", path, syntax.Offset)
		}
		return c, fmt.Errorf("%s: %w", path, err)
	}
	for _, name := range []string{"nsc", "user_jwt", "socks_proxy", "windows_cert_store"} {
		if value, _ := all[name].(string); value != "" {
			return c, fmt.Errorf("its setting %s is not supported", name)
		}
	}
	for _, file := range []*string{&c.Creds, &c.NKey, &c.CA, &c.Cert, &c.Key} {
		*file = os.Expand(strings.TrimPrefix(*file, "file://"), env)
		if rest, ok := strings.CutPrefix(*file, "~"); ok {
			*file = home(env) + rest
		}
	}
	for _, value := range []string{c.Creds, c.NKey, c.Password, c.Token} {
		if scheme := secretReference.FindString(value); scheme != "" {
			return c, fmt.Errorf("secrets given as %s references are not supported", scheme)
		}
	}
	return c, nil
}
