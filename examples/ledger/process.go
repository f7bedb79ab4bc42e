package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"sync/atomic"
)

// process is a node as the demo sees it.
type process struct {
	Name, Store string
	Kills, Made atomic.Uint64

	url   atomic.Value // a string; "" while it is down
	cmd   *exec.Cmd
	stdin io.Closer
}

// start runs this program as a node, and waits until it listens.
func (p *process) start(server string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.Command(self)
	cmd.Env, cmd.Stderr = append(os.Environ(), envServer+"="+server, envStore+"="+p.Store), os.Stderr
	stdin, err1 := cmd.StdinPipe()
	stdout, err2 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		return err
	}
	var url string
	if _, err := fmt.Fscanln(stdout, &url); err != nil {
		return fmt.Errorf("%s did not start: %w", p.Name, errors.Join(err, cmd.Wait()))
	}
	p.cmd, p.stdin = cmd, stdin
	p.url.Store(url)
	return nil
}

func (p *process) kill() {
	p.url.Store("")
	p.Kills.Add(1)
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait() // reports the signal
	p.cmd = nil
}

func (p *process) stop() error {
	if p.cmd == nil {
		return nil
	}
	return errors.Join(p.stdin.Close(), p.cmd.Wait())
}

// call sends in as JSON, and decodes a successful answer into out unless that is nil.
func (p *process) call(ctx context.Context, method, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, method, p.url.Load().(string)+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	switch body, err = io.ReadAll(resp.Body); {
	case resp.StatusCode == http.StatusConflict:
		return errDeclined
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("%s: %s: %s", p.Name, resp.Status, body)
	case err != nil || out == nil:
		return err
	}
	return json.Unmarshal(body, out)
}

func (p *process) books(ctx context.Context) (b books, err error) {
	err = p.call(ctx, http.MethodGet, "/books", nil, &b)
	return b, err
}
