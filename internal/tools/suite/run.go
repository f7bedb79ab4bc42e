package suite

import (
	"bufio"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"strings"
	"time"
)

// longestSilence is how long Run waits for output before it says how far the run has got.
const longestSilence = 30 * time.Second

// Run runs a go test of the tier, and copies its output to out. It ends with a sum, which is the error after a failure.
func (t Tier) Run(cmd *exec.Cmd, out io.Writer) error {
	output, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "Compiling and testing %d packages. A first run spends most of its time compiling.\n", len(t.dirs))
	p := progress{tier: t, began: time.Now()}
	if err := cmd.Start(); err != nil {
		return err
	}
	p.follow(output, out)
	if err := p.verdict(cmd.Wait()); err != nil {
		return err
	}
	cpu := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	fmt.Fprintf(out, "PASS: %d packages (%d cached) in %v, with %.0f s of CPU\n",
		p.passed, p.cached, p.elapsed(), cpu.Seconds())
	return nil
}

// progress counts the packages whose result go test has printed.
type progress struct {
	tier           Tier
	began          time.Time
	passed, cached int
	failed         []string
}

func (p *progress) elapsed() time.Duration { return time.Since(p.began).Round(time.Second) }

// follow copies and counts the output until it ends.
func (p *progress) follow(output io.Reader, out io.Writer) {
	lines := make(chan string)
	go func() {
		defer close(lines)
		for r := bufio.NewReader(output); ; {
			line, err := r.ReadString('\n')
			lines <- line
			if err != nil {
				return
			}
		}
	}()
	for {
		select {
		case line, more := <-lines:
			if !more {
				return
			}
			p.count(line)
			fmt.Fprint(out, line)
		case <-time.After(longestSilence):
			if done, dirs := p.passed+len(p.failed), p.tier.dirs; done < len(dirs) {
				fmt.Fprintf(out, "...\t%d of %d packages after %v; compiling or running %s and those after it\n",
					done, len(dirs), p.elapsed(), dirs[done])
			}
		}
	}
}

var resultLine = regexp.MustCompile(`^(ok  |FAIL)\t(\S+)(\t\(cached\))?`)

func (p *progress) count(line string) {
	switch m := resultLine.FindStringSubmatch(line); {
	case m == nil:
	case m[1] == "FAIL":
		p.failed = append(p.failed, strings.TrimPrefix(m[2], module))
	default:
		p.passed++
		if m[3] != "" {
			p.cached++
		}
	}
}

// verdict returns nil if go test has succeeded, and has passed every package.
func (p *progress) verdict(exit error) error {
	sum := fmt.Sprintf("FAIL: %d of %d packages passed in %v", p.passed, len(p.tier.dirs), p.elapsed())
	switch {
	case len(p.failed) > 0:
		return fmt.Errorf("%s; these failed: %s", sum, strings.Join(p.failed, ", "))
	case exit != nil:
		return fmt.Errorf("%s: %w", sum, exit)
	case p.passed < len(p.tier.dirs):
		return fmt.Errorf("%s; no line reports the others (for -json, call go test yourself)", sum)
	}
	return nil
}
