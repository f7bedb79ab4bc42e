package main

import (
	"log/slog"
	"time"

	"github.com/typedfold/fold/server"
)

// authInterval is how often the file of --auth is read. Reading it at each connection, like the certificate, would
// miss the clients that stay connected.
const authInterval = time.Second

// followAuth applies changes to the file of --auth until stop is called.
func followAuth(auth *server.Auth, log *slog.Logger) (stop func()) {
	done := make(chan struct{})
	go func() {
		failure := "" // the last error that was logged
		for tick := time.Tick(authInterval); ; {
			select {
			case <-tick:
			case <-done:
				return
			}
			switch changed, err := auth.Reload(); {
			case err == nil:
				failure = ""
				if changed {
					log.Info("nova: loaded the changed --auth file")
				}
			case err.Error() != failure:
				failure = err.Error()
				log.Warn("nova: the changed --auth file is unusable; correct it before the next restart", "err", err)
			}
		}
	}()
	return func() { close(done) }
}
