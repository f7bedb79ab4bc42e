package fleet

import (
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/natsperm"
)

// On a connection with NoEcho, the server does not deliver a question to the nodes that share the connection with its sender.
// They get it by a call instead.

// offer makes the questions that are sent on c reach r. It may be repeated.
func (c channel) offer(r *responder) {
	if c.nc.Opts.NoEcho {
		natsperm.Local(c.nc).Store(r, c.bucket)
	}
}

// withdraw undoes offer.
func (c channel) withdraw(r *responder) {
	if c.nc.Opts.NoEcho {
		natsperm.Local(c.nc).Delete(r)
	}
}

// publish sends a question to one instance or to everyone.
func (in inbox) publish(instance string, body []byte) error {
	msg := &nats.Msg{Subject: in.ask(instance), Reply: in.subject, Data: body}
	if in.nc.Opts.NoEcho { // first, so that the answer to a ping precedes the server's "no responders"
		for key, bucket := range natsperm.Local(in.nc).Range {
			if r, ok := key.(*responder); ok && bucket == in.bucket && (instance == everyone || instance == r.self.Instance) {
				r.handle(in.channel, msg, in.deliver)
			}
		}
	}
	return in.nc.PublishMsg(msg)
}

// deliver adds an answer to the inbox if there is room.
func (in inbox) deliver(body []byte) { in.messages.add(&nats.Msg{Data: body}) }
