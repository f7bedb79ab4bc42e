package natstest

import (
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// LogTo makes a server that has not started yet write its log to w, without debug and trace lines. The result reports
// whether the server has logged a fatal error, at which the real program would exit.
func LogTo(s *server.Server, w io.Writer) (fatal func() bool) {
	l := logger{w, new(atomic.Bool)}
	s.SetLogger(l, false, false)
	return l.fatal.Load
}

type logger struct {
	w     io.Writer
	fatal *atomic.Bool
}

func (l logger) print(level, format string, v []any) {
	_, _ = fmt.Fprintf(l.w, "%s [%s] %s\n", time.Now().Format("15:04:05.000"), level, fmt.Sprintf(format, v...))
}

func (l logger) Noticef(format string, v ...any) { l.print("INF", format, v) }
func (l logger) Warnf(format string, v ...any)   { l.print("WRN", format, v) }
func (l logger) Errorf(format string, v ...any)  { l.print("ERR", format, v) }
func (logger) Debugf(string, ...any)             {}
func (logger) Tracef(string, ...any)             {}

func (l logger) Fatalf(format string, v ...any) {
	l.print("FTL", format, v)
	l.fatal.Store(true)
}
