//go:build unix

package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/storetest"
)

// do runs a command, and returns its output.
func (s *scriptRun) do(words []string) string {
	switch verb, args := words[0], words[1:]; {
	case verb == "fold":
		return s.runFold(args)
	case verb == "env" && len(args) == 2:
		s.env[args[0]] = args[1]
	case verb == "answer" && len(args) == 1:
		s.keyboard = &scriptKeyboard{s: s, answer: args[0]}
	case verb == "meanwhile" && len(args) > 0 && s.keyboard != nil:
		s.keyboard.meanwhile = append(s.keyboard.meanwhile, args)

	case verb == "stored" && len(args) == 0:
		return s.stored()
	case verb == "store" && len(args) >= 2:
		s.store(args[0], args[1], args[2:])
	case verb == "routes" && len(args) > 0:
		return s.routes(args)
	case verb == "remove" && len(args) > 0:
		s.remove(s.t, args...)
	case verb == "purge" && len(args) == 1:
		testkit.Must(s.t, s.stream("KV_test").Purge(testkit.Context(s.t), jetstream.WithPurgeSequence(uint64(s.number(args[0])))))
	case verb == "recreate" && len(args) == 0:
		if err := s.js.DeleteStream(testkit.Context(s.t), "KV_test"); !errors.Is(err, jetstream.ErrStreamNotFound) {
			testkit.Must(s.t, err)
		}
		s.create(s.t, natskv.BucketConfig{})

	case verb == "streams" && len(args) == 0:
		return s.streams()
	case verb == "configure" && len(args) == 2:
		s.configure(args[0], args[1])
	case verb == "info" && len(args) > 1:
		info, err := json.Marshal(s.stream(args[0]).CachedInfo())
		testkit.Must(s.t, err)
		return s.pick(info, args[1:])
	case verb == "drop" && len(args) == 1:
		testkit.Must(s.t, s.js.DeleteStream(testkit.Context(s.t), args[0]))

	case verb == "follow" && len(args) > 0:
		s.follow(args[0], args[1:])
	case verb == "unchanged" && len(args) == 1:
		if before, now := s.files[args[0]], s.filesOf(args[0]); !maps.Equal(before, now) {
			s.t.Fatalf("the files of %s were\n%v\nand are\n%v", args[0], before, now)
		}

	case verb == "write" && len(args) == 2:
		s.write(args[0], args[1])
	case verb == "replace" && len(args) == 3:
		text := s.read(args[0])
		if !strings.Contains(text, args[1]) {
			s.t.Fatalf("%s has no %q", args[0], args[1])
		}
		s.write(args[0], strings.ReplaceAll(text, args[1], args[2]))
	case verb == "rm" && len(args) == 1:
		testkit.Must(s.t, os.Remove(s.path(args[0])))
	case verb == "mkdir" && len(args) == 1:
		testkit.Must(s.t, os.Mkdir(s.path(args[0]), 0o700))
	case verb == "ls" && len(args) == 1:
		return s.list(args[0])
	case verb == "cmp" && len(args) == 2:
		s.compare(args[0], args[1])
	default:
		s.t.Fatalf("unknown command %q", words)
	}
	return ""
}

func (s *scriptRun) path(name string) string { return filepath.Join(s.dir, name) }

func (s *scriptRun) read(name string) string {
	text, err := os.ReadFile(s.path(name))
	testkit.Must(s.t, err)
	return string(text)
}

func (s *scriptRun) write(name, text string) { writeFile(s.t, s.dir, name, text) }

// compare takes paths as fold does, so that one may be outside the script's folder.
func (s *scriptRun) compare(pathA, pathB string) {
	a, err := os.ReadFile(pathA)
	testkit.Must(s.t, err)
	b, err := os.ReadFile(pathB)
	testkit.Must(s.t, err)
	if !bytes.Equal(a, b) {
		s.t.Fatalf("%s has\n%q\nand %s has\n%q", pathA, a, pathB, b)
	}
}

func (s *scriptRun) list(folder string) (names string) {
	entries, err := os.ReadDir(s.path(folder))
	if errors.Is(err, fs.ErrNotExist) {
		return "no such folder"
	}
	testkit.Must(s.t, err)
	for _, e := range entries {
		names += e.Name() + "\n"
	}
	return cmp.Or(names, "empty")
}

// store publishes a value. Each header has the form NAME=VALUE.
func (s *scriptRun) store(key, value string, headers []string) {
	m := nats.NewMsg("$KV.test." + key)
	m.Data = []byte(value)
	for _, header := range headers {
		name, text, _ := strings.Cut(header, "=")
		m.Header.Set(name, text)
	}
	_, err := s.js.PublishMsg(testkit.Context(s.t), m)
	testkit.Must(s.t, err)
}

// routes writes a route for each domain with the library's writer, and returns the first error.
func (s *scriptRun) routes(args []string) string {
	domains, token := cutEnd(args, "--token")
	writer := ft.NewRouteWriter(s.bucket)
	if token != nil {
		writer = ft.NewRouteWriter(s.bucket, runtime.WithFencingToken(token[0]))
	}
	for _, domain := range domains {
		_, err := writer.Put(testkit.Context(s.t), &foldtestv1.Route{Tenant: "t", Domain: domain, NodeId: "n"})
		for _, refusal := range []error{runtime.ErrNoFence, runtime.ErrFencedOut} {
			if errors.Is(err, refusal) {
				return refusal.Error()
			}
		}
		testkit.Must(s.t, err)
	}
	return ""
}

func (s *scriptRun) stream(name string) jetstream.Stream {
	stream, err := s.js.Stream(testkit.Context(s.t), name)
	testkit.Must(s.t, err)
	return stream
}

// stored lists the last message of each key, as a plain client sees it.
func (s *scriptRun) stored() (list string) {
	stream := s.stream("KV_test")
	info, err := stream.Info(testkit.Context(s.t), jetstream.WithSubjectFilter(">"))
	testkit.Must(s.t, err)
	stream.CachedInfo().Config.AllowDirect = false // or a mirror that lags could answer
	for _, subject := range slices.Sorted(maps.Keys(info.State.Subjects)) {
		key := strings.TrimPrefix(subject, "$KV.test.")
		if kv.Reserved(key) {
			continue
		}
		m, err := stream.GetLastMsgForSubject(testkit.Context(s.t), subject)
		testkit.Must(s.t, err)
		list += key + " " + cmp.Or(m.Header.Get("KV-Operation"), fmt.Sprintf("%#q", m.Data))
		if ttl := m.Header.Get("Nats-TTL"); ttl != "" {
			list += " TTL " + ttl
		}
		list += "\n"
	}
	return list
}

func (s *scriptRun) streams() string {
	var all []string
	names := s.js.StreamNames(testkit.Context(s.t))
	for name := range names.Name() {
		all = append(all, name)
	}
	testkit.Must(s.t, names.Err())
	slices.Sort(all)
	return cmp.Or(strings.Join(all, " "), "none")
}

// configure changes the settings of a stream, or creates it. They have the form of JetStream's API.
func (s *scriptRun) configure(name, settings string) {
	config := jetstream.StreamConfig{Name: name}
	stream, err := s.js.Stream(testkit.Context(s.t), name)
	if !errors.Is(err, jetstream.ErrStreamNotFound) {
		testkit.Must(s.t, err)
		config = stream.CachedInfo().Config
	}
	decoder := json.NewDecoder(strings.NewReader(settings))
	decoder.DisallowUnknownFields()
	testkit.Must(s.t, decoder.Decode(&config))
	_, err = s.js.CreateOrUpdateStream(testkit.Context(s.t), config)
	testkit.Must(s.t, err)
}

// follow runs a node until it has caught up. It leaves a store and an export in the folder name.
func (s *scriptRun) follow(name string, options []string) {
	kind, o := s.kind, runtime.Options{Logger: slog.New(slog.DiscardHandler)}
	for _, option := range options {
		switch option {
		case storeLog:
			kind = storeLog
		case "journal":
			o.Journal = withJournal.Journal
		default:
			s.t.Fatalf("follow has no option %q", option)
		}
	}
	b := runtime.NewBuilder(s.bucket, s.openStore(name, kind), o)
	_, err := ft.RegisterRoute(b)
	testkit.Must(s.t, err)
	ctx := testkit.Context(s.t)
	f, err := b.Start(ctx)
	testkit.Must(s.t, err)
	testkit.Must(s.t, f.WaitHydrated(ctx))
	s.awaitAll(s.t, f)
	// The first load of a bucket that evicts has a pending audit for a moment, which an export would keep.
	testkit.Eventually(s.t, "the first audit ends", func() bool { return !strings.Contains(f.Status().Owed, kv.AuditListing.String()) })

	snapshot, err := f.Snapshot()
	testkit.Must(s.t, err)
	digest, err := snapshot.Digest(ctx)
	testkit.Must(s.t, errors.Join(err, snapshot.Close()))
	s.digest = digest.String()

	export := s.path(name + "/export")
	testkit.Must(s.t, os.RemoveAll(export))
	_, err = f.Export(ctx, export)
	testkit.Must(s.t, errors.Join(err, f.Close()))
	s.files[name] = s.filesOf(name)
}

// openStore opens the store of a node, which has the same path for both kinds.
func (s *scriptRun) openStore(name, kind string) store.Store {
	testkit.Must(s.t, os.MkdirAll(s.path(name), 0o700))
	open := kinds[kind]
	if kind == storeLog {
		open = func(path string) (store.Store, error) { return logstore.Open(path, logstore.Options{}) }
	}
	opened, err := open(s.path(name + "/store"))
	testkit.Must(s.t, err)
	return opened
}

func (s *scriptRun) filesOf(name string) map[string]string {
	files, err := storetest.Files(s.path(name))
	testkit.Must(s.t, err)
	return files
}
