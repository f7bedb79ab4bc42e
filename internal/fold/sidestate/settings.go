package sidestate

import (
	"cmp"
	"strings"
)

// The sources of the part Settings. Each checks its own side buckets.
const (
	HeartbeatSettings = Settings + "/heartbeats"
	RosterSettings    = Settings + "/roster"
	RepairSettings    = Settings + "/repair"
)

// Merge turns the result of one source of Settings into that of the part, which fails while any source does. It returns the
// result of another part as it is.
func (s *State) Merge(name string, err error) (string, error) {
	if !strings.HasPrefix(name, Settings+"/") {
		return name, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.settings == nil {
		s.settings = map[string]error{}
	}
	s.settings[name] = err
	return Settings, cmp.Or(s.settings[HeartbeatSettings], s.settings[RosterSettings], s.settings[RepairSettings])
}
