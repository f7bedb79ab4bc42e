package natstest_test

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestServersRunTheirVersion(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		single := natstest.NewProcess(t, natstest.Oldest, "")
		url := single.URL()
		if err := single.Restart(v); err != nil || single.URL() != url {
			t.Fatalf("restart: %v, at %s, before at %s", err, single.URL(), url)
		}
		for _, p := range append(natstest.NewProcesses(t, v, 3, ""), single) {
			nc, err := p.Connect()
			if err != nil {
				t.Fatal(err)
			}
			if got := nc.ConnectedServerVersion(); got != string(v) {
				t.Errorf("%s runs %s", p.Name, got)
			}
			nc.Close()
		}
	})
}
