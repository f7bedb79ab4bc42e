package main

import (
	"errors"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/examples/internal/exampletest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/novatest"
)

// TestMain makes this binary the worker that the demonstration starts.
func TestMain(m *testing.M) {
	if os.Getenv(asWorker) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// TestDemo does what README.md says: the first owner is killed, and nothing is lost or twice.
func TestDemo(t *testing.T) {
	testkit.Long(t)
	commands, err := exampletest.ReadmeCommands("README.md")
	if err != nil {
		t.Fatal(err)
	}
	if len(commands) != 1 || strings.Join(commands[0], " ") != "go run ./examples/ingest" {
		t.Errorf("README.md tells to run %q", commands)
	}
	ctx := testkit.Context(t)
	var out exampletest.Output
	if err := run(ctx, []string{"-items", "600"}, &out); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	text := out.String()
	owned := regexp.MustCompile(`(?m)^([ab]) owns (term-1-\w+)$`).FindAllStringSubmatch(text, -1)
	killed := regexp.MustCompile(`kill -9 ([ab]), the owner by term-1-\w+`).FindStringSubmatch(text)
	if len(owned) < 2 || killed == nil || owned[0][1] != killed[1] || owned[len(owned)-1][1] == killed[1] {
		t.Errorf("owners %q, killed %q:\n%s", owned, killed, text)
	}
	for _, want := range []string{"ok: 600 items, each exactly once and in order", "fenced out"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is not in\n%s", want, text)
		}
	}
}

// TestOwnerThatComesBack: a worker that does not know that its term is over appends nothing any more.
func TestOwnerThatComesBack(t *testing.T) {
	ctx := testkit.Context(t)
	url, stop, err := novatest.Start(ctx)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := stop(); err != nil {
			t.Error(err)
		}
	})
	c, err := client.New(url)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.CreateStream(ctx, readings, client.StreamConfig{Memory: true}); err != nil {
		t.Fatal(err)
	}
	workerOf := func(name string, items uint64) *worker {
		return &worker{c: c, addr: readings, name: name, ttl: testkit.Patience, items: items, say: io.Discard}
	}
	first, err := c.Campaign(ctx, readings, testkit.Patience)
	if err != nil {
		t.Fatal(err)
	}
	p, err := c.OpenStream(ctx, readings, client.WithFencingToken(first.Token()))
	if err != nil {
		t.Fatal(err)
	}
	if err := workerOf("a", 10).ingest(ctx, p, 0, 0); err != nil {
		t.Fatal(err)
	}
	first.Resign() // its producer goes on, like that of a worker that was paused
	if err := workerOf("b", 20).run(ctx); err != nil {
		t.Fatal(err)
	}
	if err := workerOf("a", 30).ingest(ctx, p, 20, 20); !errors.Is(err, client.ErrFencedOut) {
		t.Errorf("the first owner comes back: %v", err)
	}
	if err := p.Close(ctx); !errors.Is(err, client.ErrFencedOut) {
		t.Errorf("Close does not report the records that were fenced out: %v", err)
	}
	if err := check(ctx, c, 20, first.Token(), io.Discard); err != nil {
		t.Error(err)
	}
}

// TestWorkersThatEnd: a demonstration whose workers have ended does not wait for them.
func TestWorkersThatEnd(t *testing.T) {
	ctx := testkit.Context(t)
	url, stop, err := novatest.Start(ctx)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := stop(); err != nil {
			t.Error(err)
		}
	})
	c, err := client.New(url)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.CreateStream(ctx, readings, client.StreamConfig{Memory: true}); err != nil {
		t.Fatal(err)
	}
	failed := errors.New("it failed")
	all := []*process{{ended: make(chan struct{}), err: failed}, {ended: make(chan struct{})}}
	close(all[0].ended)
	if err := noneLeft(all); err != nil {
		t.Errorf("one worker runs: %v", err)
	}
	close(all[1].ended)
	if _, err := firstOwner(ctx, make(chan *process), all); !errors.Is(err, failed) {
		t.Errorf("the first owner: %v", err)
	}
	if _, err := reach(ctx, c, 1, all); !errors.Is(err, failed) {
		t.Errorf("to reach a record: %v", err)
	}
}
