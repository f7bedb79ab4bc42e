package kv

import (
	"errors"
	"strings"
	"testing"
)

func TestBatchIsCheckedBeforeItIsSent(t *testing.T) {
	good := BatchOp{Kind: BatchPut, Key: "a"}
	for name, c := range map[string]struct {
		op   BatchOp
		want string
	}{
		"no kind":              {BatchOp{Key: "b"}, "unknown operation kind"},
		"unknown kind":         {BatchOp{Kind: 9, Key: "b"}, "unknown operation kind 9"},
		"bad key":              {BatchOp{Kind: BatchPut, Key: "b."}, `key "b."`},
		"purging put":          {BatchOp{Kind: BatchUpdate, Key: "b", Purge: true}, "only a delete can set Purge"},
		"delete with a value":  {BatchOp{Kind: BatchDelete, Key: "b", Value: []byte{}}, "cannot have a value"},
		"delete with a TTL":    {BatchOp{Kind: BatchDelete, Key: "b", Put: PutOptions{TTL: 1}}, "cannot have a value"},
		"a key that was there": {BatchOp{Kind: BatchDelete, Key: "a"}, `key "a" is written by operation 0 already`},
	} {
		err := Batch{Ops: []BatchOp{good, c.op}}.Validate()
		var b *BatchError
		if !errors.As(err, &b) || b.Index != 1 || b.Key != c.op.Key || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := (Batch{Ops: []BatchOp{good, {Kind: BatchDelete, Key: "b", Purge: true}, {Kind: BatchCreate, Key: "c"}}}).Validate(); err != nil {
		t.Error(err)
	}
}

func TestBatchErrorsMatchWhatTheyAre(t *testing.T) {
	cause := &ExistsError{Key: "a", Current: Revision(3)}
	err := error(&BatchError{Index: 2, Key: "a", Err: cause})
	var exists *ExistsError
	if !errors.Is(err, ErrKeyExists) || !errors.Is(err, ErrConflict) || !errors.As(err, &exists) || exists != cause {
		t.Error(err)
	}
	if got, want := err.Error(), `operation 2 on key "a": key "a" exists at revision 3`; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	if got, want := (&BatchError{Index: 1, Err: errors.New("x")}).Error(), "operation 1: x"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	if m := (&MatchError{Bucket: "b", Want: 1, Got: 2}); !errors.Is(m, ErrConflict) || !strings.Contains(m.Error(), "expected last revision 1, the bucket is at 2") {
		t.Error(m)
	}
	if e := (&BatchSizeError{Ops: 3, Limit: 2}); e.Error() != "batch of 3 operations: at most 2" || e.Hint() == "" {
		t.Error(e)
	}
	if e := (&BatchSizeError{Ops: 3}); strings.Contains(e.Error(), "0") {
		t.Error(e)
	}
}

func TestOnlyADeleteAtARevisionTakesAForeignKey(t *testing.T) {
	for key, removable := range map[string]bool{
		"a:1": true, "é": true, "a*": true, "a.>b": true,
		"": false, "a..:": false, "*": false, "a.*.b": false, "a.>": false, "a b": false, "a\t": false, "a\r\n": false,
		"_fold.a": false, "_fold.a:1": false,
	} {
		for _, op := range []BatchOp{
			{Kind: BatchDelete, At: Revision(1)}, {Kind: BatchDelete},
			{Kind: BatchUpdate, At: Revision(1)}, {Kind: BatchPut},
		} {
			op.Key = key
			want := removable && op.Kind == BatchDelete && op.At == Revision(1)
			if err := (Batch{Ops: []BatchOp{op}}).Validate(); (err == nil) != want {
				t.Errorf("%+v: got %v, want valid: %v", op, err, want)
			}
		}
	}
}
