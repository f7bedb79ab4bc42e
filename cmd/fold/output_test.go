package main

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/storetest"
)

// sink is an output that the test controls.
type sink func(b []byte) (int, error)

func (s sink) Write(b []byte) (int, error) { return s(b) }

// TestResultIsPrintedAtTheEnd: the work is cleaned up before the result is printed, even if printing fails.
func TestResultIsPrintedAtTheEnd(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.put(t, "a")
	path, artifact := w.fold(t, storePebble)
	s, scratch := newShelf(t), t.TempDir()
	key := []string{"--key", "a", "--scratch", scratch}
	for _, args := range [][]string{
		append([]string{"export", path, "--publish", s.url, "--server", w.srv.URL()}, key...), append([]string{"verify", s.url}, key...), {"inspect", artifact},
	} {
		for _, json := range []bool{false, true} {
			if json {
				args = append(args, "--json")
			}
			for _, fails := range []error{nil, errors.New("the reader is gone")} {
				var errs bytes.Buffer
				writes := 0
				p := &program{env: os.Getenv, progressAfter: time.Minute, Stderr: &errs, Stdout: sink(func(b []byte) (int, error) {
					writes++
					empty(t, scratch)
					return len(b), fails
				})}
				code := p.run(testkit.Context(t), args)
				if want := map[bool]int{true: cli.ExitOK, false: cli.ExitFailed}[fails == nil]; code != want || writes != 1 {
					t.Errorf("%q: code %d after %d writes: %s", args, code, writes, &errs)
				}
				if fails != nil {
					holdsAll(t, errs.String(), fails.Error())
				}
			}
		}
	}
}

// TestStoreOfAnotherKind: --store does not make a store of another kind in the folder of the one that is there.
func TestStoreOfAnotherKind(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.put(t, "a")
	for kind, other := range map[string]string{storePebble: storeLog, storeLog: storePebble} {
		_, artifact := w.fold(t, kind)
		dir := filepath.Join(t.TempDir(), "store")
		if r := run(t, nil, "import", artifact, "--to", dir); r.code != cli.ExitOK {
			t.Fatal(r.err)
		}
		before, err := storetest.Files(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, args := range [][]string{{"export", dir, "--to", dir + "2"}, {"inspect", dir}, {"repair", "--explain", "--dir", dir}} {
			if r := run(t, nil, append(args, "--store", other)...); r.code != cli.ExitUsage {
				t.Errorf("%s as %s, %s: code %d, %s%s", kind, other, args[0], r.code, r.out, r.err)
			}
		}
		if after, err := storetest.Files(dir); err != nil || len(after) != len(before) {
			t.Errorf("%s: %d files, and %d before, %v", kind, len(after), len(before), err)
		}
	}
}

// TestScratchIsBesideTheStore: also for a store in the working folder.
func TestScratchIsBesideTheStore(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	for _, path := range []string{".", dir, "./", "../" + filepath.Base(dir)} {
		if got, err := folderOf(path); err != nil || got != filepath.Dir(dir) {
			t.Errorf("%s is in %s, %v", path, got, err)
		}
	}
}

func TestAClosedPipeKeepsTheExitCode(t *testing.T) {
	url := natstest.New(t).URL()
	for replicas, want := range map[string]int{"1": cli.ExitOK, "many": cli.ExitUsage} {
		var errs bytes.Buffer
		p := &program{env: func(string) string { return "" }, progressAfter: time.Minute}
		p.Stderr = &errs
		p.Stdout = sink(func([]byte) (int, error) { return 0, syscall.EPIPE })

		args := []string{"bucket", "create", "b", "--json", "--server", url, "--replicas", replicas}
		if got := p.run(testkit.Context(t), args); got != want || errs.Len() > 0 {
			t.Errorf("%q: got code %d and %q, want %d and no message", args, got, &errs, want)
		}
	}
}

func TestInferSucceedsWithAClosedPipe(t *testing.T) {
	ctx := testkit.Context(t)
	url := natstest.New(t).URL()
	nc := testkit.Value(nats.Connect(url))
	defer nc.Close()

	bucket := testkit.Value(testkit.Value(jetstream.New(nc)).CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "b"}))
	testkit.Value(bucket.PutString(ctx, "route.a", `{"port": 80}`))

	var errs bytes.Buffer
	p := &program{env: func(string) string { return "" }, progressAfter: time.Minute}
	p.Stderr = &errs
	p.Stdout = sink(func([]byte) (int, error) { return 0, syscall.EPIPE })

	if got := p.run(ctx, []string{"schema", "infer", "--bucket", "b", "--server", url}); got != cli.ExitOK {
		t.Errorf("got code %d, want %d; stderr:\n%s", got, cli.ExitOK, &errs)
	}
}
