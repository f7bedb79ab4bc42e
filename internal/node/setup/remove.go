package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/sidebucket"
)

// Removal is a plan to delete streams. Those of its report that are Present will be deleted, in that order.
type Removal struct {
	*Report
	bucket *Bucket
	kinds  map[string]sidebucket.Kind // by the name of the stream
}

// PlanRemoval finds the bucket and its side buckets, or only the given kinds if there are any. It never looks at the origin
// of a mirror. It returns an error if there is nothing to delete, or a stream can't be read.
func (b *Bucket) PlanRemoval(ctx context.Context, only []sidebucket.Kind) (*Removal, error) {
	info, err := b.info(ctx)
	if err != nil {
		return nil, b.advised(err)
	}
	// The data bucket is first, since nodes create no side bucket without it.
	p := &Removal{Report: b.newReport(info), bucket: b, kinds: map[string]sidebucket.Kind{}}
	kinds := sidebucket.Kinds()
	if len(only) > 0 {
		p.Streams, kinds = nil, slices.Clone(only)
	}
	if i := slices.Index(kinds, sidebucket.Manifests); i >= 0 { // last, since others are recognised by it
		kinds = append(slices.Delete(kinds, i, i+1), sidebucket.Manifests)
	}
	for _, k := range kinds {
		s, found, err := b.find(ctx, k)
		switch {
		case s.State == Unknown:
			return nil, b.advised(fmt.Errorf("nothing was removed: %w", err))
		case s.State != Absent && !found.Proven:
			s.State = Foreign
			p.add(Finding{
				Level: Note, Subject: s.Name, Topic: "exists",
				Text: fmt.Sprintf("stream %s is kept, since it may be another program's", s.Name),
				Hint: "if nothing uses it, run: nats stream rm " + s.Name,
			})
		}
		p.Streams, p.kinds[s.Name] = append(p.Streams, s), k
	}
	if len(p.names(Present)) == 0 {
		return nil, refuse("check the name and the server; to see what exists, run: "+b.command("check"), "there is nothing to remove of %v", b)
	}
	if info != nil && info.State.Consumers > 0 {
		hint := "stop them; without the bucket, nodes serve their last rows and get no updates"
		if len(only) > 0 {
			hint = "stop those that use these features; they create the side buckets again, or report that they are missing"
		}
		p.add(b.finding(Note, "followers", hint, "is still followed by nodes or other programs (consumers: %d)", info.State.Consumers))
	}
	p.OK = true
	return p, nil
}

func (r *Report) names(state State) (all []string) {
	for _, s := range r.Streams {
		if s.State == state {
			all = append(all, s.Name)
		}
	}
	return all
}

// Do deletes the streams, and updates the report. An error names those that are left.
func (p *Removal) Do(ctx context.Context) error {
	for i, s := range p.Streams {
		if s.State != Present {
			continue
		}
		if err := p.delete(ctx, s.Name); err != nil {
			return refuse(cmp.Or(p.bucket.advice(err), "run the command again"), "removed %s, but not %s: %w",
				cmp.Or(strings.Join(p.names(Removed), ", "), "nothing"), strings.Join(p.names(Present), ", "), err)
		}
		p.Streams[i].State = Removed
	}
	p.checkGone(ctx)
	return nil
}

func (p *Removal) delete(ctx context.Context, stream string) (err error) {
	if k, isSide := p.kinds[stream]; isSide {
		err = p.bucket.sides().Remove(ctx, k)
	} else {
		api := p.bucket.api()
		api.RepeatsChanges = false // a node may have created the bucket again
		err = api.Request(ctx, "STREAM.DELETE."+stream, nil, nil)
	}
	if errors.Is(err, sidebucket.ErrMissing) || hasCode(err, jetstream.JSErrCodeStreamNotFound) {
		return nil
	}
	return err
}

// checkGone reports the streams that a node has created since the plan was made.
func (p *Removal) checkGone(ctx context.Context) {
	for i, s := range p.Streams {
		if s.State == Foreign {
			continue
		}
		switch err := p.bucket.request(ctx, "STREAM.INFO."+s.Name, nil, nil); {
		case err == nil:
			p.Streams[i].State = Present
			p.add(Finding{
				Level: Problem, Subject: s.Name, Topic: "exists",
				Text: fmt.Sprintf("stream %s was created meanwhile", s.Name), Hint: "stop the nodes that use it, and run the command again",
			})
		case !hasCode(err, jetstream.JSErrCodeStreamNotFound):
			p.add(p.bucket.unchecked(s.Name, "exists", err))
		}
	}
	p.OK = !p.Has(Problem) && !p.Has(Unchecked)
}
