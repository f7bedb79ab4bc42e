package natstest

import (
	"slices"
	"testing"
)

func TestMeterCountsRequestsAndRoundTrips(t *testing.T) {
	for _, piece := range []int{1, 7, 1000} {
		m := &Meter{Counts: func(subject string) bool { return subject != "ignored" }}
		s := scanner{meter: m}
		for part := range slices.Chunk([]byte(""+
			"PUB a r.1 13\r\nPUB x r.1 0\r\n\r\n"+ // its payload looks like a request
			"HPUB b r.2 12 12\r\nNATS/1.0\r\n\r\n\r\n"+
			"PUB no.request 0\r\n\r\nPING\r\n"+
			"MSG r.1 1 0\r\n\r\n"+
			"PUB c r.3 0\r\n\r\n"+
			"PUB ignored r.4 0\r\n\r\nMSG r.4 1 0\r\n\r\n"+
			"MSG r.2 1 0\r\n\r\n"+
			"PUB d r.5 0\r\n\r\nPUB e r.6 0\r\n\r\n"+
			"MSG r.3 1 0\r\n\r\nHMSG r.5 1 12 12\r\nNATS/1.0\r\n\r\n\r\n"), piece) {
			s.scan(part)
		}
		want := []string{"a", "b", "c", "d"}
		if got := m.Take(); !slices.Equal(got.Requests, want) || got.RoundTrips != 2 {
			t.Errorf("in pieces of %d bytes: got %+v, want %v in 2 round trips", piece, got, want)
		}
		if got := m.Take(); len(got.Requests) != 0 || got.RoundTrips != 0 {
			t.Errorf("after Take: got %+v, want nothing", got)
		}
	}
}
