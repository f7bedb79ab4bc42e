package jslog

import "testing"

// nats.go writes headers in any order, and nats-server 2.10 gives up a search at the first name with the right prefix.
func TestMessagesForAnyServerNameNoOtherSubject(t *testing.T) {
	s := &Sender{l: &Log{record: "records"}}
	opening := s.message(1, Message{Opens: true, Control: 7})
	if got := opening.Header.Get(hdrSubject); got != "7" || opening.Subject != "records" {
		t.Errorf("the opening frame expects %q of subject %q, want 7 of records", got, opening.Subject)
	}
	for _, m := range []Message{{Opens: true}, {Serial: true}} {
		if got, ok := s.message(1, m).Header[hdrSubjectOf]; ok {
			t.Errorf("%+v checks subject %q, want no such header", m, got)
		}
	}
}
