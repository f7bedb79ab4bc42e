// Package novametrics exports a server's events as Prometheus metrics. Series are labeled by namespace and never by stream,
// to keep their cardinality low.
//
//	m := novametrics.New()
//	s, err := server.Open(ctx, config, server.Options{Events: m.Events()})
//	…
//	m.Watch(s)
//	prometheus.MustRegister(m)
package novametrics

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/typedfold/fold/server"
)

// Metrics is a prometheus.Collector for one server. Register it once. It is safe for concurrent use.
type Metrics struct {
	requests   *prometheus.CounterVec // method, code
	latency    *prometheus.HistogramVec
	indefinite *prometheus.CounterVec // method

	records, bytes, batches, frames   *prometheus.CounterVec // namespace
	misses, refusals, fences, givenUp *prometheus.CounterVec
	takeovers, lost, recoveries       *prometheus.CounterVec
	readRecords, readBytes            *prometheus.CounterVec

	frameBatches, frameBytes, commit, recovery prometheus.Histogram

	watched atomic.Pointer[server.Server]
	gauges  []gauge
	all     []prometheus.Collector
}

// gauge exports a value that is read from the server at each scrape.
type gauge struct {
	desc *prometheus.Desc
	of   func(*server.Server) float64
}

// seconds are the latency buckets, from an in-memory acknowledgment to a call's deadline.
var seconds = []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}

// New returns the metrics for one server. Call it before server.Open.
func New() *Metrics {
	m := &Metrics{}
	m.requests = m.counter("requests_total", "Finished calls by code. A session or a read is one call.", "method", "code")
	m.latency = m.histogramOf("request_duration_seconds", "Duration of calls, including whole sessions and following reads.", "method")
	m.indefinite = m.counter("requests_indefinite_total", "Calls that have ended with an unknown outcome.", "method")
	m.records = m.counter("append_records_total", "Records that JetStream has acknowledged.", "namespace")
	m.bytes = m.counter("append_bytes_total", "Bytes of acknowledged records, as limits count them.", "namespace")
	m.batches = m.counter("append_batches_total", "Batches that JetStream has acknowledged.", "namespace")
	m.frames = m.counter("frames_total", "JetStream messages written with batches.", "namespace")
	m.misses = m.counter("misses_total", "Batches rejected for their expected sequence number.", "namespace")
	m.refusals = m.counter("fenced_out_total", "Batches rejected for their fencing token.", "namespace")
	m.fences = m.counter("fences_total", "Fencing tokens that were installed or cleared.", "namespace")
	m.givenUp = m.counter("append_indefinite_total", "Batches that failed with an unknown outcome.", "namespace")
	m.takeovers = m.counter("takeovers_total", "Streams that this node has taken over.", "namespace")
	m.lost = m.counter("leads_ended_total", "Times that this node stopped leading a stream.", "namespace")
	m.recoveries = m.counter("recoveries_total", "Recoveries started after a rejected or unacknowledged write.", "namespace")
	m.readRecords = m.counter("read_records_total", "Records that were sent to readers.", "namespace")
	m.readBytes = m.counter("read_bytes_total", "Bytes of records sent to readers, as limits count them.", "namespace")
	m.frameBatches = m.histogram("frame_batches", "Batches per JetStream message.", prometheus.ExponentialBuckets(1, 2, 11))
	m.frameBytes = m.histogram("frame_bytes", "Bytes of records per JetStream message.", prometheus.ExponentialBuckets(64, 4, 8))
	m.commit = m.histogram("commit_duration_seconds", "Time from publishing a frame to its acknowledgment.", seconds)
	m.recovery = m.histogram("recovery_duration_seconds", "Duration of successful recoveries.", seconds)
	m.gauge("sessions", "Append sessions that are open.", func(s *server.Server) float64 { return float64(s.Stats().Sessions) })
	m.gauge("reads", "Reads that are open.", func(s *server.Server) float64 { return float64(s.Stats().Reads) })
	m.gauge("in_flight_bytes", "Bytes of unacknowledged batches.", func(s *server.Server) float64 { return float64(s.Stats().Bytes) })
	m.gauge("streams_led", "Streams that this node leads.", func(s *server.Server) float64 { return float64(s.Stats().Leads) })
	m.gauge("ready", "1 if the node is ready, as for /readyz, and otherwise 0.", ready)
	return m
}

func ready(s *server.Server) float64 {
	if s.Ready(context.Background()) != nil {
		return 0
	}
	return 1
}

const namespace = "nova"

func (m *Metrics) counter(name, help string, labels ...string) *prometheus.CounterVec {
	c := prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: namespace, Name: name, Help: help}, labels)
	m.all = append(m.all, c)
	return c
}

func (m *Metrics) histogramOf(name, help string, labels ...string) *prometheus.HistogramVec {
	h := prometheus.NewHistogramVec(prometheus.HistogramOpts{Namespace: namespace, Name: name, Help: help, Buckets: seconds}, labels)
	m.all = append(m.all, h)
	return h
}

func (m *Metrics) histogram(name, help string, buckets []float64) prometheus.Histogram {
	h := prometheus.NewHistogram(prometheus.HistogramOpts{Namespace: namespace, Name: name, Help: help, Buckets: buckets})
	m.all = append(m.all, h)
	return h
}

func (m *Metrics) gauge(name, help string, of func(*server.Server) float64) {
	m.gauges = append(m.gauges, gauge{prometheus.NewDesc(prometheus.BuildFQName(namespace, "", name), help, nil, nil), of})
}

// Watch makes the gauges report the Stats and the readiness of s. A scrape then takes up to 2 s while NATS does not answer.
func (m *Metrics) Watch(s *server.Server) { m.watched.Store(s) }

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(out chan<- *prometheus.Desc) {
	for _, c := range m.all {
		c.Describe(out)
	}
	for _, g := range m.gauges {
		out <- g.desc
	}
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(out chan<- prometheus.Metric) {
	for _, c := range m.all {
		c.Collect(out)
	}
	s := m.watched.Load()
	if s == nil {
		return
	}
	for _, g := range m.gauges {
		metric, err := prometheus.NewConstMetric(g.desc, prometheus.GaugeValue, g.of(s))
		if err != nil {
			metric = prometheus.NewInvalidMetric(g.desc, err)
		}
		out <- metric
	}
}

// Events returns the callbacks to set as server.Options.Events.
func (m *Metrics) Events() server.Events {
	of := func(c *prometheus.CounterVec) func(string) { return func(ns string) { c.WithLabelValues(ns).Inc() } }
	return server.Events{
		Call:       m.call,
		Committed:  m.committed,
		Missed:     of(m.misses),
		FencedOut:  of(m.refusals),
		Fenced:     of(m.fences),
		Led:        of(m.takeovers),
		LeadEnded:  func(ns string, _ error) { m.lost.WithLabelValues(ns).Inc() },
		Indefinite: func(ns string, n int) { m.givenUp.WithLabelValues(ns).Add(float64(n)) },
		Recovering: func(ns string, _ error) { m.recoveries.WithLabelValues(ns).Inc() },
		Recovered:  func(_ string, took time.Duration) { m.recovery.Observe(took.Seconds()) },
		Read: func(r server.Read) {
			m.readRecords.WithLabelValues(r.Namespace).Add(float64(r.Records))
			m.readBytes.WithLabelValues(r.Namespace).Add(float64(r.Bytes))
		},
	}
}

func (m *Metrics) call(c server.Call) {
	m.requests.WithLabelValues(c.Method, c.Code).Inc()
	m.latency.WithLabelValues(c.Method).Observe(c.Took.Seconds())
	if c.Outcome == "unknown" {
		m.indefinite.WithLabelValues(c.Method).Inc()
	}
}

func (m *Metrics) committed(c server.Committed) {
	m.frames.WithLabelValues(c.Namespace).Inc()
	m.batches.WithLabelValues(c.Namespace).Add(float64(c.Batches))
	m.records.WithLabelValues(c.Namespace).Add(float64(c.Records))
	m.bytes.WithLabelValues(c.Namespace).Add(float64(c.Bytes))
	m.frameBatches.Observe(float64(c.Batches))
	m.frameBytes.Observe(float64(c.Bytes))
	m.commit.Observe(c.Took.Seconds())
}
