package server

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"connectrpc.com/connect"

	"github.com/typedfold/fold/gen/go/nova/v1/novav1connect"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/node"
	"github.com/typedfold/fold/internal/nova/rpcerr"
)

type callerKey struct{}

func callerOf(ctx context.Context) caller {
	c, _ := ctx.Value(callerKey{}).(caller)
	return c
}

// interceptor is the interceptor of every RPC. It authenticates, applies the timeout, converts the error and reports the call.
type interceptor struct{ s *Server }

func (g interceptor) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, q connect.AnyRequest) (connect.AnyResponse, error) {
		var out connect.AnyResponse
		err := g.s.call(ctx, q.Spec().Procedure, q.Header(), func(ctx context.Context) (err error) {
			ctx, cancel := context.WithTimeout(ctx, g.s.o.UnaryTimeout)
			defer cancel()
			out, err = next(ctx, q)
			return err
		})
		if err != nil {
			return nil, rpcError(ctx, err)
		}
		reportIgnored(q.Any(), q.Header(), out.Header())
		return out, nil
	}
}

func (g interceptor) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (g interceptor) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, c connect.StreamingHandlerConn) error {
		err := g.s.call(ctx, c.Spec().Procedure, c.RequestHeader(), func(ctx context.Context) error {
			if c.Spec().Procedure == novav1connect.DataPlaneServiceAppendSessionProcedure {
				return next(ctx, c) // a session handles shutdown itself, to acknowledge its batches
			}
			ctx, cancel, err := g.s.startRead(ctx)
			if err != nil {
				return err
			}
			defer cancel()
			err = next(ctx, c)
			if err != nil && endedByServer(ctx) && errors.Is(err, context.Canceled) {
				err = context.Cause(ctx)
			}
			return err
		})
		if err != nil {
			return rpcError(ctx, err)
		}
		return nil
	}
}

func rpcError(ctx context.Context, err error) error {
	if already, ok := errors.AsType[*connect.Error](err); ok {
		return already
	}
	return rpcerr.Encode(node.ErrorOf(err), requestID(ctx))
}

// call authenticates the caller, runs f, and reports the result to Events.Call and the log.
func (s *Server) call(ctx context.Context, method string, header http.Header, f func(context.Context) error) error {
	began := time.Now()
	who, err := s.o.Auth.authenticate(header.Get("Authorization"))
	if err == nil && s.shuttingDown() {
		err = errShutdown
	}
	if err == nil {
		err = ownDeadline(ctx, f(context.WithValue(ctx, callerKey{}, who)))
	}
	c := Call{Method: method, Code: "ok", RequestID: requestID(ctx), Took: time.Since(began)}
	if err != nil {
		e := node.ErrorOf(err)
		c.Code, c.Outcome = codeOf(err, e).String(), e.Outcome
	}
	if s.o.Events.Call != nil {
		s.o.Events.Call(c)
	}
	level := slog.LevelDebug
	if c.Code == connect.CodeInternal.String() || c.Code == connect.CodeDataLoss.String() {
		level = slog.LevelError
	}
	if s.o.Logger.Enabled(ctx, level) {
		s.o.Logger.Log(ctx, level, "nova: call", "request", c.RequestID, "method", method, "caller", who.name, "code", c.Code, "took", c.Took, "err", redacted(err))
	}
	return err
}

// redacted returns err for the log. It omits the installed fencing token, with which any client could append.
func redacted(err error) any {
	if nova.As(err, nova.CodeFenced) != nil {
		return "fenced out"
	}
	return err
}

func codeOf(err error, e *nova.Error) connect.Code {
	if already, ok := errors.AsType[*connect.Error](err); ok {
		return already.Code()
	}
	return rpcerr.Code(e.Code)
}
