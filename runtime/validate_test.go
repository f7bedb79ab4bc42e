package runtime_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	codecv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1"
	cd "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

// adults refuses a negative age, and panics at 13.
type adults struct {
	calls    atomic.Int64
	prepared atomic.Int64
	refuse   error // Prepare's
}

type person interface {
	GetId() string
	GetAge() int32
}

func (a *adults) Validate(m proto.Message) error {
	a.calls.Add(1)
	p := m.(person)
	switch {
	case p.GetId() == "":
		return errors.New("no id")
	case p.GetAge() == 13:
		panic("thirteen")
	case p.GetAge() < -100: // what a validator says of it has another code
		return fmt.Errorf("wrapped: %w", &runtime.Rejection{Code: runtime.Hook, Table: "x", Field: "age", Err: errors.New("far too young")})
	case p.GetAge() < 0:
		return &runtime.Rejection{Field: "age", Err: errors.New("too young")}
	}
	return nil
}

func (a *adults) Prepare(m proto.Message) error {
	a.prepared.Add(1)
	if a.refuse == nil && m.(person).GetId() != "" {
		return errors.New("not empty")
	}
	return a.refuse
}

// noYoungRetirees has a rule that joins a status with another field.
type noYoungRetirees struct{}

func (noYoungRetirees) Validate(m proto.Message) error {
	if row := m.(*codecv1.Checked); row.GetRetired() && row.GetAge() < 60 {
		return errors.New("too young to retire")
	}
	return nil
}

func TestPlanCountsRowsThatTheirStatusMakesInvalid(t *testing.T) {
	log, ctx := rig.NewLog(), testkit.Context(t)
	rig.Set(t, log, "checked.a", &codecv1.Checked{Id: "a", Age: 30, Retired: true})
	rig.Set(t, log, "checked.b", &codecv1.Checked{Id: "b", Age: 70, Retired: true})
	w := cd.NewCheckedWriter(log, runtime.WithValidator(noYoungRetirees{}))
	plan, err := w.Plan(ctx, []*codecv1.Checked{{Id: "a", Age: 30}, {Id: "b", Age: 70}})
	if err != nil || plan.Unchanged != 2 || plan.Invalid != 1 {
		t.Errorf("got %+v and %v, want 2 unchanged rows, and 1 of them invalid", plan, err)
	}
}

func TestValidateOnWrite(t *testing.T) {
	log, v, ctx := rig.NewLog(), &adults{}, testkit.Context(t)
	w := cd.NewCheckedWriter(log, runtime.WithValidator(v))
	rev := testkit.Value(w.Create(ctx, &codecv1.Checked{Id: "a", Age: 1}))
	before := testkit.Value(log.Info(ctx))
	bad := func(age int32) *codecv1.Checked { return &codecv1.Checked{Id: "a", Age: age} }
	writes := map[string]func(m *codecv1.Checked) error{
		"create": func(m *codecv1.Checked) error { return second(w.Create(ctx, m)) },
		"put":    func(m *codecv1.Checked) error { return second(w.Put(ctx, m)) },
		"update": func(m *codecv1.Checked) error { return second(w.Update(ctx, m, rev)) },
		"mutate": func(m *codecv1.Checked) error {
			return second(w.Mutate(ctx, cd.CheckedKey{ID: "a"}, func(*codecv1.Checked, bool) (*codecv1.Checked, error) { return m, nil }))
		},
	}
	for name, write := range writes {
		rej := rig.WantRejected(t, name, write(bad(-1)), runtime.Validation)
		if rej.Field != "age" || rej.Table != "Checked" || rej.Key != "checked.a" || rej.Err == nil || rej.Err.Error() != "too young" {
			t.Errorf("%s: %+v", name, rej)
		}
		if rej = rig.WantRejected(t, name, write(bad(-101)), runtime.Validation); rej.Field != "age" || rej.Table != "Checked" {
			t.Errorf("%s: %+v", name, rej)
		}
		err := write(bad(13))
		var p *runtime.PanicError
		rig.WantRejected(t, name, err, runtime.Validation)
		if !errors.As(err, &p) || p.Value != "thirteen" || !strings.Contains(string(p.Stack), "Validate") {
			t.Errorf("%s of a value at which the validator panics: %v", name, err)
		}
	}
	if after := testkit.Value(log.Info(ctx)); after.Last != before.Last {
		t.Errorf("refused writes were sent: %d messages", after.Last)
	}
	// A value from another writer is repaired.
	rig.Set(t, log, "checked.a", bad(-5))
	testkit.Value(w.Mutate(ctx, cd.CheckedKey{ID: "a"}, func(m *codecv1.Checked, ok bool) (*codecv1.Checked, error) {
		if !ok || m.Age != -5 {
			return nil, fmt.Errorf("%v %v", m, ok)
		}
		m.Age = 5
		return m, nil
	}))

	filled := cd.NewCheckedFilledWriter(log, runtime.WithValidator(v))
	testkit.Value(filled.Put(ctx, &codecv1.CheckedFilled{Id: "a", Age: 2}))
	rig.WantMessage(t, log, "checkedfilled.a", `{"age":2}`, rig.TypeJSON)

	calls := v.calls.Load()
	testkit.Value(cd.NewBinaryWriter(log, runtime.WithValidator(v)).Put(ctx, &codecv1.Binary{Id: "a"}))
	if v.calls.Load() != calls {
		t.Error("a table that does not validate asks the validator")
	}
}

func TestNoValidator(t *testing.T) {
	log, ctx := rig.NewLog(), testkit.Context(t)
	var none *adults
	for name, w := range map[string]cd.CheckedWriter{"no option": cd.NewCheckedWriter(log), "nil": cd.NewCheckedWriter(log, runtime.WithValidator(nil)), "nil pointer": cd.NewCheckedWriter(log, runtime.WithValidator(none))} {
		err := second(w.Put(ctx, &codecv1.Checked{Id: "a"}))
		if !errors.Is(err, runtime.ErrNoValidator) || !strings.Contains(runtime.Hint(err), "writer with WithValidator") || !strings.Contains(err.Error(), "Checked") {
			t.Errorf("%s: put: %v (%s)", name, err, runtime.Hint(err))
		}
		err = second(w.Mutate(ctx, cd.CheckedKey{ID: "a"}, func(m *codecv1.Checked, _ bool) (*codecv1.Checked, error) {
			t.Error("called, and nothing can be written")
			return m, nil
		}))
		if !errors.Is(err, runtime.ErrNoValidator) {
			t.Errorf("%s: mutate: %v", name, err)
		}
		if err := w.Delete(ctx, cd.CheckedKey{ID: "a"}); err != nil {
			t.Errorf("%s: a delete has no value to judge: %v", name, err)
		}
	}
	s := rig.OpenStore(t, rig.Backends[0], t.TempDir())
	defer func() { _ = s.Close() }()
	b := runtime.NewBuilder(log, s, runtime.Options{Logger: rig.Quiet, Validator: none})
	_, err := cd.RegisterChecked(b, runtime.WithValidator(nil))
	var e *runtime.NoValidatorError
	if !errors.As(err, &e) || e.Table != "Checked" || !errors.Is(err, runtime.ErrNoValidator) || !strings.Contains(runtime.Hint(err), "Options.Validator") {
		t.Errorf("register: %v (%s)", err, runtime.Hint(err))
	}
	v := &adults{refuse: errors.New("bad rules")}
	if _, err := cd.RegisterChecked(b, runtime.WithValidator(v)); !errors.Is(err, v.refuse) {
		t.Errorf("register with a validator that can't get ready: %v", err)
	}
	if _, err := cd.RegisterBinary(b, runtime.WithValidator(v)); err != nil || v.prepared.Load() != 1 {
		t.Errorf("a table that does not validate: %v, prepared %d times", err, v.prepared.Load())
	}
}

// checkedFold follows Checked: checking only what comes, or decoding it.
func checkedFold(t *testing.T, log runtime.Bucket, o runtime.Options, opts ...runtime.TableOption) rig.CodecFold[cd.CheckedKey, *codecv1.Checked] {
	t.Helper()
	return rig.StartCodec(t, log, cd.CheckedDesc, o, opts...)
}

func TestValidateOnFold(t *testing.T) {
	for name, opts := range map[string][]runtime.TableOption{"stored": nil, "resident": {runtime.Resident()}} {
		t.Run(name, func(t *testing.T) {
			log, v := rig.NewLog(), &adults{}
			f := checkedFold(t, log, runtime.Options{Validator: v}, opts...)
			k := cd.CheckedKey{ID: "a"}
			good := &codecv1.Checked{Id: "a", Age: 1}
			rig.Set(t, log, "checked.a", good)
			f.Want(t, k, good)
			for age, want := range map[int32]string{-1: "too young", -101: "far too young", 13: "validator panicked: thirteen"} {
				rig.Set(t, log, "checked.a", &codecv1.Checked{Id: "a", Age: age})
				if rej := f.WantCode(t, "checked.a", runtime.Validation); rej.Err == nil || rej.Err.Error() != want || age != 13 && rej.Field != "age" {
					t.Errorf("age %d: %+v", age, rej)
				}
				row, ok := rig.Get(t, f.Table, k)
				if !ok || row.Stale == nil || !proto.Equal(row.Value, good) {
					t.Errorf("age %d: row %+v %v", age, row, ok)
				}
			}
			// Other rejections come first: the validator never gets an undecodable value.
			calls := v.calls.Load()
			log.Set("checked.a", "\xff")
			f.WantCode(t, "checked.a", runtime.ValueDecode)
			rig.Set(t, log, "checked.a", &codecv1.Checked{Id: "b"})
			f.WantCode(t, "checked.a", runtime.KeyValueMismatch)
			if v.calls.Load() != calls {
				t.Error("the validator was asked about what is no value")
			}
			rig.Set(t, log, "checked.a", good)
			f.Want(t, k, good)
			if v.prepared.Load() != 1 {
				t.Errorf("prepared %d times", v.prepared.Load())
			}
			// Reads don't validate.
			calls = v.calls.Load()
			rig.Collect(t, f.List(testkit.Context(t), cd.CheckedAll()))
			if v.calls.Load() != calls {
				t.Error("a read validates")
			}
			if _, rej := cd.ParseChecked(runtime.RawEntry{Key: "checked.a", Value: wireOf(t, &codecv1.Checked{Id: "a", Age: -1}), Op: runtime.OpPut}); rej != nil {
				t.Errorf("ParseChecked has a validator: %v", rej)
			}
		})
	}
}

// The table's own validator is the one that judges, and a filled value is whole.
func TestValidatorOfTable(t *testing.T) {
	log, own, others := rig.NewLog(), &adults{}, &adults{}
	f := rig.StartCodec(t, log, cd.CheckedFilledDesc, runtime.Options{Validator: others}, runtime.WithValidator(own))
	k := cd.CheckedFilledKey{ID: "a"}
	log.Set("checkedfilled.a", `{"age":3}`)
	f.Want(t, k, &codecv1.CheckedFilled{Id: "a", Age: 3})
	log.Set("checkedfilled.-", `{"id":"x","age":3}`)
	if rej := f.WantCode(t, "checkedfilled.-", runtime.Validation); !strings.Contains(rej.Error(), "no id") {
		t.Error(rej)
	}
	log.Set("checkedfilled.a", `{"age":-3}`)
	f.WantCode(t, "checkedfilled.a", runtime.Validation)
	if _, ok, _ := f.Row(t, k); ok {
		t.Error("the row is there, and the table drops what is rejected")
	}
	if own.calls.Load() == 0 || others.calls.Load() != 0 {
		t.Errorf("own %d calls, others %d", own.calls.Load(), others.calls.Load())
	}
}

func TestValidateHalts(t *testing.T) {
	log := rig.NewLog()
	f := rig.StartCodec(t, log, cd.CheckedHaltDesc, runtime.Options{Validator: &adults{}})
	rig.Set(t, log, "checkedhalt.a", &codecv1.CheckedHalt{Id: "a"})
	f.UpToDate(t)
	last := rig.Set(t, log, "checkedhalt.a", &codecv1.CheckedHalt{Id: "a", Age: 13})
	err := f.Fold.WaitApplied(testkit.Context(t), runtime.Seq(last))
	var halt *runtime.HaltError
	if !errors.As(err, &halt) || halt.Rejection.Code != runtime.Validation || !errors.As(err, new(*runtime.PanicError)) {
		t.Errorf("%v", err)
	}
}

// TestWatchDoesNotValidateAgain: a validator whose answers change can't make a reader's events differ from its rows.
func TestWatchDoesNotValidateAgain(t *testing.T) {
	log, v := rig.NewLog(), &adults{}
	f := checkedFold(t, log, runtime.Options{Validator: v})
	f.UpToDate(t)
	ctx := testkit.Context(t)
	events := make(chan int64, 1)
	ready := make(chan struct{})
	go func() {
		defer close(events)
		for ev, err := range f.Watch(ctx, nil, runtime.WithInitial()) {
			if err != nil {
				return
			}
			if ev.Key.ID == "first" {
				close(ready)
				continue
			}
			events <- v.calls.Load()
			return
		}
	}()
	rig.Set(t, log, "checked.first", &codecv1.Checked{Id: "first"})
	testkit.Receive(t, "the watch begins", ready)
	rig.Set(t, log, "checked.second", &codecv1.Checked{Id: "second"})
	if calls := testkit.Receive(t, "an event", events); calls != 2 {
		t.Errorf("%d calls for two updates", calls)
	}
}

// nilRejection is a validator that returns a nil pointer for every value, as it is or in another error.
type nilRejection struct{ wrap bool }

func (v nilRejection) Validate(proto.Message) error {
	var rej *runtime.Rejection
	if v.wrap {
		return fmt.Errorf("wrapped: %w", error(rej))
	}
	return rej
}

// TestNilRejection: a nil pointer in an error is no refusal, and in another error it is one without a panic.
func TestNilRejection(t *testing.T) {
	value := &codecv1.Checked{Id: "a", Age: 1}
	if _, err := cd.NewCheckedWriter(rig.NewLog(), runtime.WithValidator(nilRejection{})).Create(testkit.Context(t), value); err != nil {
		t.Error(err)
	}
	_, err := cd.NewCheckedWriter(rig.NewLog(), runtime.WithValidator(nilRejection{wrap: true})).Create(testkit.Context(t), value)
	var rej *runtime.Rejection
	if !errors.As(err, &rej) || rej == nil || rej.Code != runtime.Validation {
		t.Errorf("%#v", err)
	}
}
