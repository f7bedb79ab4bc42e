//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// node is a child, and what it had used when its current measurement began.
type node struct {
	*rig.Process
	name   string
	pid    int
	logged int

	began         time.Time
	cpu           time.Duration
	written, read float64
	peaks         func() (memoryMB, diskBytes float64)
}

// launch starts a child, and begins its first measurement. Its first answer comes when Open has returned.
func launch(step, name string, pipe *os.File, words ...string) *node {
	flags := []string{"-timeout=24h", fmt.Sprint("-rows=", *rows), "-profile=" + profileOf(step)}
	cmd := exec.Command(rig.Self(), slices.Concat(flags, []string{"node", server.URL, root, name}, words)...)
	if pipe != nil {
		cmd.ExtraFiles = []*os.File{pipe}
	}
	n := &node{Process: rig.StartCommand(cmd), name: name, began: time.Now()}
	n.pid, n.peaks = cmd.Process.Pid, n.watchPeaks()
	return n
}

// start is launch, and waits until Open has returned.
func start(step, name string, words ...string) *node {
	n := launch(step, name, nil, words...)
	n.answer()
	return n
}

func profileOf(step string) string {
	if *profiles == "" || step == "" {
		return ""
	}
	return filepath.Join(*profiles, fmt.Sprintf("%s-%d.pprof", step, *rows))
}

func (n *node) answer() (a answer) {
	rig.Check(json.Unmarshal([]byte(n.Line()), &a))
	return a
}

func (n *node) ask(words ...any) answer {
	n.Send(words...)
	return n.answer()
}

func (n *node) dir() string { return filepath.Join(root, n.name) }

// begin begins another measurement.
func (n *node) begin(step string) {
	n.peaks()
	n.ask("profile", profileOf(step))
	n.ask("stats")
	n.began, n.cpu, n.peaks = time.Now(), n.CPU(), n.watchPeaks()
	n.written, n.read = n.io()
}

// end prints the line of a measurement, with its costs for each of so many units.
func (n *node) end(line string, units int, notes ...string) {
	took, cpu := time.Since(n.began), n.CPU()-n.cpu
	written, read := n.io()
	memory, disk := n.peaks()
	n.peaks = func() (_, _ float64) { return 0, 0 }
	a, each := n.ask("stats"), func(x float64) string { return rig.Number(x/float64(units), 3) }
	if a.Commit > time.Second {
		notes = append(notes, fmt.Sprintf("longest commit %.1f s", a.Commit.Seconds()))
	}
	n.showLog()
	fmt.Printf("| %s | %s | %s | %s | %s | %s | %s | %s | %.0f | %.0f | %s |\n", line, rig.Whole(units),
		rig.Number(took.Seconds(), 3), rig.Number(cpu.Seconds(), 3), each(rig.Micros(cpu)), each(written-n.written),
		each(float64(a.Tables)), each(read-n.read), memory, disk/float64(*rows), strings.Join(notes, "; "))
}

const head = "| %s rows | Units | Elapsed, s | CPU, s | CPU, µs a unit | Written, B a unit | Of those, sstables " +
	"| Read from disk, B a unit | Peak anonymous MB | Peak disk, B a row | Notes |\n" +
	"|---|---|---|---|---|---|---|---|---|---|---|\n"

func (n *node) showLog() {
	log := n.Log()
	for line := range strings.Lines(log[n.logged:]) {
		fmt.Fprintf(os.Stderr, "  %s: %.330s\n", n.name, strings.TrimSpace(line))
	}
	n.logged = len(log)
}

func (n *node) stop() {
	n.peaks()
	began := time.Now()
	n.Stop()
	n.showLog()
	rig.Logf("%s has closed in %.2f s", n.name, time.Since(began).Seconds())
}

// io returns the bytes that the child has passed to write calls, and those that it has read from the disk.
func (n *node) io() (written, read float64) {
	for line := range strings.Lines(string(rig.Must(os.ReadFile(fmt.Sprintf("/proc/%d/io", n.pid))))) {
		_, _ = fmt.Sscanf(line, "wchar: %f", &written)
		_, _ = fmt.Sscanf(line, "read_bytes: %f", &read)
	}
	return written, read
}

func (n *node) watchPeaks() func() (memoryMB, diskBytes float64) {
	result := make(chan [2]float64)
	go func() {
		var peak [2]float64
		for i := 0; ; i++ {
			peak[0] = max(peak[0], n.AnonymousMB())
			if i%10 == 0 {
				peak[1] = max(peak[1], diskBytes(n.dir(), "*"))
			}
			select {
			case result <- peak:
				return
			case <-time.After(100 * time.Millisecond):
			}
		}
	}()
	return func() (float64, float64) {
		peak := <-result
		return max(peak[0], n.AnonymousMB()), max(peak[1], diskBytes(n.dir(), "*"))
	}
}

// rowFile returns the line of the child's mapped row file in /proc, which differs after a new build, or "".
func (n *node) rowFile() string {
	for line := range strings.Lines(string(rig.Must(os.ReadFile(fmt.Sprintf("/proc/%d/maps", n.pid))))) {
		if strings.HasSuffix(line, ".hash\n") {
			return line
		}
	}
	return ""
}

// settle waits until the child has a row file, and its background work has ended.
func (n *node) settle() {
	for quiet := false; !quiet; quiet = n.rowFile() != "" {
		for n.rowFile() == "" {
			time.Sleep(200 * time.Millisecond)
		}
		n.AwaitQuiet()
	}
}

// eachFile skips the files that vanish meanwhile.
func eachFile(dir, pattern string, visit func(path string, info fs.FileInfo)) {
	_ = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() && rig.Must(filepath.Match(pattern, info.Name())) {
			visit(path, info)
		}
		return nil
	})
}

// diskBytes counts a file with several links once.
func diskBytes(dir, pattern string) (sum float64) {
	seen := map[uint64]bool{}
	eachFile(dir, pattern, func(_ string, info fs.FileInfo) {
		if stat := info.Sys().(*syscall.Stat_t); !seen[stat.Ino] {
			seen[stat.Ino], sum = true, sum+float64(stat.Blocks*512)
		}
	})
	return sum
}

func diskNote(dir string) string {
	return fmt.Sprintf("now %.0f B a row in sstables and %.0f in the row file",
		diskBytes(dir, "*.sst")/float64(*rows), diskBytes(dir, "*.hash")/float64(*rows))
}

// evict takes a folder's files out of the page cache, apart from the pages that a process has mapped.
func evict(dir string) {
	eachFile(dir, "*", func(path string, _ fs.FileInfo) {
		if f, err := os.Open(path); err == nil {
			rig.Check(f.Sync())
			rig.Check(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
			rig.Check(f.Close())
		}
	})
}

// warm reads files into the page cache.
func warm(dir, pattern string) {
	eachFile(dir, pattern, func(path string, _ fs.FileInfo) {
		if f, err := os.Open(path); err == nil {
			rig.Must(io.CopyBuffer(struct{ io.Writer }{io.Discard}, struct{ io.Reader }{f}, make([]byte, 256<<10)))
			rig.Check(f.Close())
		}
	})
}

// checkRows compares every key and value of a closed store with what was written.
func checkRows(dir string) {
	s := rig.Must(pebblestore.Kind().Open(dir))
	var got digest
	rig.Check(store.EachRow(ctx, s, kv.Scope{}, func(key string, r store.Record) (bool, error) {
		got.add(1, key, r.Value)
		return true, nil
	}))
	rig.Check(s.Close())
	if got != state.Want {
		rig.Fatalf("%s holds %v, and should hold %v", dir, got, state.Want)
	}
	checked++
}
