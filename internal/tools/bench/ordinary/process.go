package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/typedfold/fold/internal/tools/bench/ordinary/script"
)

// process is a running program that obeys package script.
type process struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Reader
}

// startProcess returns once the program has read its first row.
func startProcess(ctx context.Context, stderr io.Writer, program string, args ...string) (*process, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return nil, err
	}
	p := &process{cmd, in, bufio.NewReader(out)}
	if origin, _ := p.out.ReadString('\n'); strings.TrimSpace(origin) == "" {
		p.kill()
		return nil, errors.New("the first read found no row")
	}
	return p, nil
}

func (p *process) ask(words ...any) (string, error) {
	if _, err := fmt.Fprintln(p.in, words...); err != nil {
		return "", err
	}
	return p.out.ReadString('\n')
}

func (p *process) stop() error { return errors.Join(p.in.Close(), p.cmd.Wait()) }

func (p *process) kill() {
	_ = p.cmd.Process.Kill() // it may have ended
	_ = p.cmd.Wait()
}

// usage is what a process has used so far.
type usage struct{ cpuMillis, messages, goroutines, anonymousMB float64 }

func (p *process) usage() (u usage, err error) {
	stats, err := p.ask(script.Stats)
	if err != nil {
		return u, err
	}
	if _, err := fmt.Sscan(stats, &u.goroutines, &u.messages); err != nil {
		return u, err
	}
	dir := fmt.Sprint("/proc/", p.cmd.Process.Pid)
	threads, err := filepath.Glob(dir + "/task/*/schedstat")
	if err != nil {
		return u, err
	}
	for _, path := range threads {
		nanoseconds, err := numberAfter(path, "")
		if err != nil {
			return u, err
		}
		u.cpuMillis += nanoseconds / 1e6
	}
	kB, err := numberAfter(dir+"/status", "RssAnon:")
	u.anonymousMB = kB / 1000
	return u, err
}

// numberAfter returns the number that follows a label in a file.
func numberAfter(path, label string) (number float64, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(text), label)
	_, err = fmt.Sscan(rest, &number)
	return number, err
}
