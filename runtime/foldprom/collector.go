// Package foldprom exports folds as Prometheus metrics, which docs/reference/metrics.md lists.
//
//	registry.MustRegister(foldprom.New(f))
//
// A scrape reads each fold's Status and does not contact NATS. Package foldhttp includes these metrics.
package foldprom

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/rounds"
)

// Target is a fold to report on.
type Target struct {
	Fold *runtime.Fold
	// Name is the label "fold". It defaults to the bucket's name. A name that is in use gets a suffix, as in "edge#2".
	Name string
	// Exports is the fold's export scheduler, if it has one. The option Artifacts needs none.
	Exports *rounds.Scheduler
}

// Collector is a prometheus.Collector for any number of folds. A registry takes one. It is safe for concurrent use.
type Collector struct {
	mu      sync.Mutex
	targets []Target
}

// New returns a Collector of the folds.
func New(folds ...*runtime.Fold) *Collector {
	c := &Collector{}
	for _, f := range folds {
		c.Add(Target{Fold: f})
	}
	return c
}

// Add adds a target, replacing any earlier one of the same fold.
func (c *Collector) Add(t Target) {
	base := strings.ToValidUTF8(cmp.Or(t.Name, t.Fold.Status().Bucket), "\uFFFD")
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(t.Fold)
	taken := map[string]bool{}
	for _, other := range c.targets {
		taken[other.Name] = true
	}
	t.Name = base
	for n := 2; taken[t.Name]; n++ {
		t.Name = base + "#" + strconv.Itoa(n)
	}
	c.targets = append(c.targets, t)
}

// Remove removes a fold. Until then, a closed fold is reported as stopped.
func (c *Collector) Remove(f *runtime.Fold) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(f)
}

func (c *Collector) remove(f *runtime.Fold) {
	c.targets = slices.DeleteFunc(c.targets, func(t Target) bool { return t.Fold == f })
}

// Targets returns the targets with their names, in the order in which they were added.
func (c *Collector) Targets() []Target {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.targets)
}

// Describe implements prometheus.Collector.
func (c *Collector) Describe(ch chan<- *prometheus.Desc) {
	for _, m := range metrics {
		ch <- m.desc
	}
}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(ch chan<- prometheus.Metric) {
	var wg sync.WaitGroup
	for _, t := range c.Targets() {
		wg.Go(func() { // on a disk that hangs, each Status takes a second
			s := &scrape{Status: t.Fold.Status(), name: t.Name, ch: ch}
			if t.Exports != nil {
				s.Export = withScheduler(s.Export, t.Exports.Status())
			}
			for _, s.metric = range metrics {
				s.metric.collect(s)
			}
		})
	}
	wg.Wait()
}

// withScheduler describes a scheduler's artifacts. A fold that also has the option Artifacts gets the worse of each problem.
func withScheduler(own *runtime.ExportStatus, s rounds.Status) *runtime.ExportStatus {
	own = cmp.Or(own, &runtime.ExportStatus{})
	e := &runtime.ExportStatus{AtRisk: s.AtRisk || own.AtRisk, Failures: max(s.Failures, own.Failures)}
	if s.Outlook.HasNewest {
		e.Newest = s.Outlook.Newest.Manifest.Created
	}
	return e
}

// scrape sends the samples of one fold.
type scrape struct {
	runtime.Status
	name   string
	metric metric
	ch     chan<- prometheus.Metric
}

func (s *scrape) set(v float64, labels ...string) {
	s.send(prometheus.NewConstMetric(s.metric.desc, s.metric.kind, v, append(labels, s.Bucket, s.name)...))
}

func (s *scrape) histogram(h runtime.Durations, label string) {
	buckets := map[float64]uint64{}
	for bound, n := range h.Buckets {
		buckets[bound.Seconds()] = n
	}
	s.send(prometheus.NewConstHistogram(s.metric.desc, h.Count, h.Sum.Seconds(), buckets, label, s.Bucket, s.name))
}

func (s *scrape) send(m prometheus.Metric, err error) {
	if err != nil {
		m = prometheus.NewInvalidMetric(s.metric.desc, err)
	}
	s.ch <- m
}
