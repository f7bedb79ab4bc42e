package heal

import (
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
)

// waitReport says why one call of AskPeers waits. An ordinary wait gets a line in the log. It becomes a failure of
// the node's downloads once the exports that the node has asked for expire too.
type waitReport struct {
	a *Artifacts
	// began is true once the wait is logged. last is the name of the newest artifact, as last seen.
	began bool
	last  string
	// expired counts the artifacts that were published during the wait, and had expired when the node saw them.
	expired int
	// failing is true while the node's status shows that.
	failing bool
}

// saw records a look in which a peer was asked for an artifact.
func (r *waitReport) saw(seen sight) {
	isNew := r.began && seen.unusable != r.last
	r.last = seen.unusable
	if !r.began {
		r.began = true
		r.a.Logger.Info("fold: waiting for a peer to export an artifact", "bucket", r.a.Bucket, "why", seen.why)
	}

	expired, ok := errors.AsType[expiredError](seen.why)
	if !ok || !isNew {
		return
	}
	r.expired++
	if r.expired >= awaitedExports {
		r.failing = true
		r.a.downloads.note(expiringError{expired}, awaiting)
	}
}

// gaveUp reports and returns the error of a node that stops waiting. It lasts until the node has all rows.
func (r *waitReport) gaveUp() error {
	err := noExportError{r.a.Bucket}
	r.failing = false
	r.a.downloads.note(err, awaiting)
	return err
}

// end ends the failure of a wait that is over.
func (r *waitReport) end() {
	if r.failing {
		r.a.downloads.note(nil, awaiting)
	}
}

// whyNotRestores returns the reason why restores is false, or nil.
func (n newest) whyNotRestores(revision uint64, log kv.LogInfo) error {
	switch {
	case n.restores(revision, log):
		return nil
	case n.unreadable:
		return errors.New("this release can't read the newest artifact")
	case n.name == "":
		return errors.New("there is no artifact")
	case n.at.Log != transport.End(log).Log || n.at.Revision > log.Last:
		return fmt.Errorf("artifact %s is from before the bucket was re-created or restored", n.name)
	case !eviction.ArtifactResumes(n.resume.After, n.resume.Known, log):
		return n.expired(log)
	}
	return fmt.Errorf("artifact %s is not ahead of this node's revision %d", n.name, revision)
}

func (n newest) expired(log kv.LogInfo) error {
	return expiredError{name: n.name, revision: n.at.Revision, retention: log.Retention}
}

// expiredError means that no watch can resume after an artifact.
type expiredError struct {
	name      string
	revision  uint64
	retention kv.Retention
}

func (e expiredError) Error() string {
	return fmt.Sprintf("artifact %s ends at revision %d, and the bucket may have evicted values after it",
		e.name, e.revision)
}

// expiringError means that the exports that a node has asked for have expired too. It has the newest one's error.
type expiringError struct{ newest expiredError }

func (e expiringError) Error() string {
	return fmt.Sprintf("%v: %v", failure.ErrExportsExpire, e.newest)
}

func (e expiringError) Unwrap() error { return failure.ErrExportsExpire }

func (e expiringError) Hint() string {
	const waits = "the node waits, since it would lack evicted rows; "
	switch p := eviction.Of(e.newest.retention); {
	case p.BySize():
		return waits + "the bucket may have been full: raise its size limit, give it a maximum value size, " +
			"or write a row that is not rewritten"
	case p.ByTTL():
		return waits + "with TTLs, a rewritten row can't be told from an evicted one: " +
			"write a row that is not rewritten, or set Config.NATS.NoTTLs on every node if no row has a TTL"
	case p.AgeLimit() > 0:
		return waits + fmt.Sprintf("raise the bucket's max_age of %v, "+
			"since an export and a download must take less than half of it", p.AgeLimit())
	}
	return waits + "write a row that is not rewritten, so that the bucket's first revision stays before an artifact"
}
