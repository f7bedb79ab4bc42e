package setup

import (
	"context"
	"fmt"
	"iter"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/diverge"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// pair returns the mirror b, whose settings are c, with the bucket that takes its writes. In a chain of mirrors, any of
// them may be the one that has parted. The root is returned also with an error, if it is known.
func (b *Bucket) pair(ctx context.Context, c *config) (_ diverge.Pair, root *Bucket, err error) {
	p := diverge.Pair{Remedy: b.partedHint(c)}
	root = b
	copied := copiedKeys(c.Mirror)
	for links := 0; c.Mirror != nil; links++ {
		if links == longestChain {
			return p, root, errLongChain
		}
		p.Partial = p.Partial || copiesAPart(c.Mirror)
		var info *jetstream.StreamInfo
		m := c.Mirror
		if root, info, err = root.origin(ctx, m); err != nil {
			return p, b.originOf(m), err
		}
		c = &info.Config
		p.Partial = p.Partial || (c.Mirror != nil && hasLimit(c)) // it may evict before it is copied
	}
	both, err := b.bindCopies(ctx, root)
	p.Mirror, p.Origin = both.mirror, filtered{both.origin, copied}
	return p, root, err
}

// filtered is an origin whose listings leave out the keys that its mirror does not copy.
type filtered struct {
	*natskv.Bucket
	scope kv.Scope
}

func (f filtered) VersionsAfter(ctx context.Context, revision uint64) iter.Seq2[kv.KeyVersion, error] {
	return f.VersionsIn(ctx, f.scope, revision)
}

// filtersOf returns the subjects that a mirror copies. An empty one stands for all.
func filtersOf(m *jetstream.StreamSource) []string {
	filters := []string{m.FilterSubject}
	if len(m.SubjectTransforms) > 0 {
		filters = nil
	}
	for _, t := range m.SubjectTransforms {
		filters = append(filters, t.Source)
	}
	return filters
}

// copiedKeys returns a scope that has all keys which a mirror copies. It ends each filter at its first wildcard.
func copiedKeys(m *jetstream.StreamSource) kv.Scope {
	var prefixes []string
	for _, filter := range filtersOf(m) {
		tokens := strings.SplitN(filter, ".", 3) // $KV, the bucket and the key
		if len(tokens) < 3 || tokens[0] != "$KV" {
			return kv.AllKeys()
		}
		prefix, _, _ := strings.Cut(strings.ReplaceAll(tokens[2], ">", "*"), "*")
		prefixes = append(prefixes, prefix)
	}
	scope, _ := kv.Prefixes(prefixes...) // after an error it is all keys
	return scope
}

func copiesAPart(m *jetstream.StreamSource) bool {
	return m.FilterSubject != "" || len(m.SubjectTransforms) > 0 || m.OptStartSeq > 0 || m.OptStartTime != nil
}

// partedHint returns the remedy for a mirror that has parted.
func (b *Bucket) partedHint(c *config) string {
	return "the origin has probably lost writes in a power cut or a restore, and this site may have their only copy; " +
		"a new mirror stops the site's nodes, whose status then has the command to go on; " + b.copyAgain(c)
}

// checkParting compares all messages of a mirror with those of its origin. It returns no finding if they agree.
func (b *Bucket) checkParting(ctx context.Context, c *config) (_ []Finding, hasLeftovers bool) {
	p, root, err := b.pair(ctx, c)
	var found diverge.Result
	if err == nil {
		found, err = diverge.Compare(ctx, p, diverge.Result{})
	}
	switch {
	case err != nil:
		err = fmt.Errorf("compare the mirror's messages with its origin's: %w", err)
		return []Finding{root.unchecked(b.stream, "origin", err)}, false
	case found.Parted != "":
		f := b.finding(Problem, "origin", p.Remedy, "has diverged from its origin: %s", found.Parted)
		return []Finding{f}, false
	}
	return nil, found.Leftovers
}

// PartingConfig sets the fields with which a node's tracker reaches this bucket and its origin.
func (b *Bucket) PartingConfig(c diverge.Config) diverge.Config {
	root := b // as last found; only the tracker's task uses it
	c.Open = func(ctx context.Context) (p diverge.Pair, err error) {
		info, err := b.info(ctx)
		if err != nil {
			return p, err
		}
		if info == nil || info.Config.Mirror == nil {
			return p, fmt.Errorf("%v is no mirror any more: %w", b, kv.ErrBucketNotFound)
		}
		p, root, err = b.pair(ctx, &info.Config)
		return p, err
	}
	c.Permit = func() string {
		return "give the NATS user also what this prints: fold permissions --role reader --bucket " +
			root.nameAndFlags()
	}
	return c
}
