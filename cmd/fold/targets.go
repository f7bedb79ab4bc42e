package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/node/storedir"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	share "github.com/typedfold/fold/internal/store/progress"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// pollInterval is the pause between two requests while a command waits for a fold.
const pollInterval = 200 * time.Millisecond

// Kinds of targets.
const (
	targetRunning  = "running"
	targetStore    = "store"
	targetArtifact = "artifact"
	targetError    = "error"
)

// target is what fold status and fold top found at one argument.
type target struct {
	Target string `json:"target"`
	Kind   string `json:"kind"`
	// Report is set for a running process, and Store for a stopped store or an artifact.
	Report *foldhttp.Report `json:"report,omitempty"`
	Store  *storeSummary    `json:"store,omitempty"`
	Error  string           `json:"error,omitempty"`
	Hint   string           `json:"hint,omitempty"`
	// Starting holds the progress of a starting node that is checking rows or building indexes.
	Starting *share.State `json:"starting,omitempty"`
	// Rejected has the first rejections.
	Rejected []foldhttp.RejectedKey `json:"rejected,omitempty"`

	code   int
	client *foldhttp.Client // of a running process
}

// storeSummary describes a store without reading its rows.
type storeSummary struct {
	Bucket      string        `json:"bucket"`
	Cursor      cursorFacts   `json:"cursor"`
	Log         *logFacts     `json:"log,omitempty"`
	Audit       *pendingAudit `json:"owed,omitempty"`
	Tables      []string      `json:"tables,omitempty"`
	Rejected    uint64        `json:"rejected"`
	Unconfirmed uint64        `json:"unconfirmed,omitempty"`
	Bytes       uint64        `json:"disk_bytes"`
	// Permit reports whether fold adopt-log has left a permit.
	Permit bool `json:"permit"`

	SafetyCopy *runtime.SafetyCopyStatus `json:"safety_copy,omitempty"`
}

// survey is the result of fold status, and one frame of fold top.
type survey struct {
	Targets []target `json:"targets"`
}

// code returns the highest exit code of the targets.
func (s survey) code() (code int) {
	for _, t := range s.Targets {
		code = max(code, t.code)
	}
	return code
}

// probeAll probes the targets concurrently.
func probeAll(ctx context.Context, args []string, timeout time.Duration, openStopped bool) survey {
	s := survey{make([]target, len(args))}
	var wg sync.WaitGroup
	for i, arg := range args {
		wg.Go(func() { s.Targets[i] = probe(ctx, arg, timeout, openStopped) })
	}
	wg.Wait()
	return s
}

// probe reads the status of a store, an artifact or a URL. Opening a stopped store locks it, which would fail a fold that
// starts at that moment, so callers that poll don't set openStopped.
func probe(ctx context.Context, arg string, timeout time.Duration, openStopped bool) target {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	t := target{Target: targetName(arg)}
	if err := t.read(ctx, arg, openStopped); err != nil {
		t = target{Target: t.Target, Kind: targetError, Error: err.Error(), Hint: runtime.Hint(err), code: codeOf(err)}
		if isURL(arg) {
			t.code = cli.ExitUnreachable
		}
	}
	return t
}

func targetName(arg string) string {
	if isURL(arg) {
		return objects.RedactURL(arg)
	}
	if hasLogin(arg) {
		return "***" + arg[strings.LastIndex(arg, "@"):]
	}
	return arg
}

// hasLogin reports whether arg is user:password@host without a scheme, rather than a file.
func hasLogin(arg string) bool {
	_, rest, _ := strings.Cut(arg, ":")
	_, err := os.Stat(arg)
	return err != nil && !isURL(arg) && strings.Contains(rest, "@")
}

func (t *target) read(ctx context.Context, arg string, openStopped bool) (err error) {
	if hasLogin(arg) {
		return &cli.Error{Code: cli.ExitFailed, Err: os.ErrNotExist, Advice: "begin an address with http://"}
	}
	if isArtifact(arg) {
		t.Kind = targetArtifact
		t.Store, err = t.summarize(ctx, arg)
		return err
	}
	dir := arg
	arg = storedir.FindRunning(ctx, dir)
	t.client = foldhttp.NewClient(arg)
	r, err := t.client.Status(ctx)
	if err == nil {
		t.Kind, t.Report = targetRunning, &r
		if len(r.Folds) == 0 {
			return errors.New("the process reports no node")
		}
		if slices.ContainsFunc(r.Folds, func(f foldhttp.FoldReport) bool { return f.NotReady != "" }) {
			t.code = cli.ExitFailed
		}
		return nil
	}
	if isURL(arg) || !errors.Is(err, foldhttp.ErrNotServing) {
		return err
	}
	if _, err := storeKind(arg); err != nil {
		if _, _, notAddress := net.SplitHostPort(arg); notAddress == nil {
			return &cli.Error{Code: cli.ExitFailed, Err: err, Advice: fmt.Sprintf("for an address, write http://%s", arg)}
		}
		return err
	}
	t.Kind, t.code = targetStore, cli.ExitFailed
	if !openStopped {
		t.Starting = storedir.Starting(dir)
		return nil
	}
	t.Store, err = t.summarize(ctx, storedir.Find(ctx, dir))
	if errors.Is(err, store.ErrLocked) {
		if t.Starting = storedir.Starting(dir); t.Starting != nil {
			return nil
		}
	}
	return err
}

// summarize reads a stopped store or an artifact, and sets t.Rejected.
func (t *target) summarize(ctx context.Context, path string) (_ *storeSummary, err error) {
	s, err := openStore(path, storeAuto)
	if err != nil {
		return nil, lockedError(err)
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	var f storeFacts
	if err := f.readMeta(s); err != nil {
		return nil, err
	}
	t.Rejected = storedReasons(ctx, s)
	rejected, _, err := rowcodec.LoadCounter(s, rowcodec.MetaRejected)
	permit, _ := repair.ReadPermit(s.Info().Path) // the fold ignores an unreadable one too
	return &storeSummary{
		Bucket: f.Bucket, Cursor: cursorOf(s.Cursor()), Log: f.Log, Audit: f.Audit, Tables: slices.Sorted(maps.Keys(f.Schemas)),
		Rejected: rejected, Unconfirmed: f.Unconfirmed, Bytes: s.Stats().DiskBytes, Permit: permit != repair.Permit{},
		SafetyCopy: storedSafetyCopy(s.Info().Path),
	}, err
}

// hasTable reports whether the target, which is a store, holds the table.
func (t *target) hasTable(table *schema.Table) bool {
	if t.Report != nil {
		return slices.ContainsFunc(t.Report.Folds[0].Tables, func(s runtime.TableStatus) bool { return s.Name == table.GoName && s.Pattern == table.Key() })
	}
	return t.Store != nil && slices.Contains(t.Store.Tables, string(table.Message))
}
