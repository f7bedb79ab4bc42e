package natskv_test

import (
	"bytes"
	"context"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
)

// proxy sits between the adapter and JetStream under its own API prefix, and can answer in JetStream's place.
type proxy struct {
	js  jetstream.JetStream
	sub *nats.Subscription

	mu      sync.Mutex
	answers []answer
	seen    []string

	// silent makes the stream's info say that the leader has not heard from one replica, which may be a deposed leader.
	silent atomic.Bool
	// claimsReplicas makes the info of a stream on one server report three replicas, and these followers.
	claimsReplicas atomic.Pointer[string]
	// claimsVersion makes the info report this version of the leader.
	claimsVersion atomic.Pointer[string]
	// remote makes the info name another server as the leader, as behind a leaf node's link.
	remote atomic.Bool
}

// delay makes the next request whose subject has this part wait for f before it is forwarded.
func (p *proxy) delay(subject string, f func()) {
	p.then(answer{subject: subject, before: f, pass: true})
}

// close ends the proxy, so that another one can take its place.
func (p *proxy) close(t *testing.T) {
	t.Helper()
	if err := p.sub.Unsubscribe(); err != nil {
		t.Error(err)
	}
}

// answer sets the answer to the next request whose subject has this part.
type answer struct {
	subject string
	reply   string    // "" is silence
	forward bool      // the request is carried out all the same
	pass    bool      // and its own answer is given
	before  func()    // called first
	after   func()    // called before the reply
	keep    *nats.Msg // gets a copy of the request
}

// proxyPrefix looks like a domain's, so that no check of an account's export precedes the first watch.
const proxyPrefix = "$JS.proxy.API."

func newProxy(t *testing.T, r *rig, answers ...answer) *proxy {
	t.Helper()
	nc, err := r.Connect()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	return newProxyOn(t, r, nc, answers...)
}

// newProxyOn is newProxy with the connection that the proxy uses.
func newProxyOn(t *testing.T, r *rig, nc *nats.Conn, answers ...answer) *proxy {
	t.Helper()
	p := &proxy{answers: answers}
	var err error
	ctx, cancel := context.WithCancel(context.Background()) // t.Context ends too soon for the cleanups that use the proxy
	t.Cleanup(cancel)
	if p.sub, err = nc.Subscribe(proxyPrefix+">", func(m *nats.Msg) { p.serve(ctx, nc, m) }); err != nil {
		t.Fatal(err)
	}
	if err := nc.Flush(); err != nil {
		t.Fatal(err)
	}
	if p.js, err = jetstream.NewWithAPIPrefix(r.nc, strings.TrimSuffix(proxyPrefix, ".")); err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *proxy) serve(ctx context.Context, nc *nats.Conn, m *nats.Msg) {
	a := p.next(m.Subject)
	if a != nil && a.before != nil {
		a.before()
	}
	if a != nil && a.pass {
		a = nil
	}
	reply := ""
	if a != nil {
		reply = a.reply
	}
	if a == nil || a.forward {
		subject := strings.TrimPrefix(m.Subject, proxyPrefix)
		if !strings.HasPrefix(subject, "$KV.") {
			subject = "$JS.API." + subject
		}
		// A pull is answered by deliveries, and the reply to a read can be too large for a client to pass on.
		if strings.Contains(subject, "CONSUMER.MSG.NEXT") || (a == nil && strings.Contains(subject, "STREAM.MSG.GET")) {
			_ = nc.PublishMsg(&nats.Msg{Subject: subject, Reply: m.Reply, Header: m.Header, Data: m.Data})
			return
		}
		ctx, cancel := context.WithTimeout(ctx, testkit.Patience)
		defer cancel()
		got, err := nc.RequestMsgWithContext(ctx, &nats.Msg{Subject: subject, Header: m.Header, Data: m.Data})
		if err == nil && a == nil {
			_ = m.Respond(p.withSilentReplica(p.withClaimedReplicas(p.withClaimedVersion(got.Data))))
			return
		}
	}
	if a != nil && a.keep != nil {
		a.keep.Subject, a.keep.Header, a.keep.Data = strings.TrimPrefix(m.Subject, proxyPrefix), m.Header, m.Data
	}
	if a != nil && a.after != nil {
		a.after()
	}
	if reply != "" {
		_ = m.Respond([]byte(reply))
	}
}

var streamLeader = regexp.MustCompile(`"leader":"[^"]*"`)

func (p *proxy) withClaimedReplicas(reply []byte) []byte {
	replicas := p.claimsReplicas.Load()
	if !bytes.Contains(reply, []byte("stream_info_response")) {
		return reply
	}
	if p.remote.Load() {
		reply = streamLeader.ReplaceAll(reply, []byte(`"leader":"remote"`))
	}
	if replicas == nil {
		return reply
	}
	reply = bytes.ReplaceAll(reply, []byte(`"num_replicas":1`), []byte(`"num_replicas":3`))
	return streamLeader.ReplaceAll(reply, []byte(`$0,"replicas":`+*replicas))
}

var leaderVersion = regexp.MustCompile(`"_nats.ver":"[^"]*"`)

func (p *proxy) withClaimedVersion(reply []byte) []byte {
	version := p.claimsVersion.Load()
	if version == nil {
		return reply
	}
	return leaderVersion.ReplaceAll(reply, []byte(`"_nats.ver":"`+*version+`"`))
}

var replicaActive = regexp.MustCompile(`"active":\d+`)

func (p *proxy) withSilentReplica(reply []byte) []byte {
	at := replicaActive.FindIndex(reply)
	if at == nil || !p.silent.Load() {
		return reply
	}
	return slices.Concat(reply[:at[0]], []byte(`"active":5000000000`), reply[at[1]:])
}

// then adds answers while requests come in.
func (p *proxy) then(answers ...answer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.answers = append(p.answers, answers...)
}

func (p *proxy) next(subject string) *answer {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.seen = append(p.seen, strings.TrimPrefix(subject, proxyPrefix))
	for i, a := range p.answers {
		if strings.Contains(subject, a.subject) {
			p.answers = append(p.answers[:i:i], p.answers[i+1:]...)
			return &a
		}
	}
	return nil
}

// count returns how many requests had this part in their subject.
func (p *proxy) count(subject string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for _, s := range p.seen {
		if strings.Contains(s, subject) {
			n++
		}
	}
	return n
}
