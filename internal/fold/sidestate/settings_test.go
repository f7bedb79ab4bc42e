package sidestate

import (
	"errors"
	"testing"
)

func TestSettingsFailWhileAnySourceDoes(t *testing.T) {
	var s State
	oneReplica := errors.New("one replica")
	for i, step := range []struct {
		source    string
		err, want error
	}{
		{RosterSettings, oneReplica, oneReplica},
		{HeartbeatSettings, nil, oneReplica},
		{RosterSettings, nil, nil},
	} {
		if part, err := s.Merge(step.source, step.err); part != Settings || err != step.want {
			t.Errorf("step %d: got %s, %v, want %s, %v", i, part, err, Settings, step.want)
		}
	}
}
