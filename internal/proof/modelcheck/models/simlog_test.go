package models

import "testing"

func TestSimLog(t *testing.T) {
	var l simLog
	want := func(name string, got, want any) {
		t.Helper()
		if got != want {
			t.Errorf("%v: %s = %v, want %v", l, name, got, want)
		}
	}
	want("info", l.info(), logInfo{})
	for _, m := range []message{messageOf(0, msgPut), messageOf(1, msgPut), messageOf(0, msgDel), messageOf(1, msgPut)} {
		l.write(m)
	}
	want("info", l.info(), logInfo{first: 3, last: 4, keys: 2})
	want("after 3", l.after(3), uint8(4))
	want("highest", l.retained.highest(), uint8(4))
	want("resumable at 1", l.resumable(1), false)
	want("resumable at 2", l.resumable(2), true)
	want("truth at 2", l.truthAt(2), rows{1, 2})
	want("truth", l.truth(), rows{0, 4})
	want("values", l.values(), rows{0, 4})
	want("replay after 2", l.replay(rows{1, 2}, 2), rows{0, 4})

	// Retention changes what can be read, but not the truth.
	l.write(messageOf(1, msgAged))
	want("values", l.values(), rows{})
	l.remove(3)
	l.remove(5)
	want("info", l.info(), logInfo{first: 6, last: 5})
	want("replay after 2", l.replay(rows{1, 2}, 2), rows{1, 2})
	want("truth", l.truth(), rows{0, 4})
	want("audit truth", incarnationStops.truth(&l), auditRows{{}, {4, 0}})
	want("latest", l.latest(0), uint8(3))
	want("after 0", l.after(0), uint8(0))

	// A rewind brings back superseded messages, and a reused revision gets a later timestamp.
	old := l.row(3)
	l.rewind(2)
	want("values", l.values(), rows{1, 2})
	l.write(messageOf(1, msgPut))
	want("revision 3 is newer", auditTime(l.row(3)) > auditTime(old), true)
	want("audit truth", incarnationStops.truth(&l), auditRows{{1, 0}, {3, 1}})
	want("after 1", l.after(1), uint8(3))
	want("String", l.String(), "log 0 [put a@1, (put b@2), put b@3']")

	l.recreate()
	want("log", l, simLog{created: 1, era: 2})
}
