package projections

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
)

// bankSchema is the schema that each release of the bank edits.
const bankSchema = `syntax = "proto3";
package bank;
import "fold/v1/options.proto";
import "google/protobuf/descriptor.proto";
extend google.protobuf.FieldOptions { bool rule = 1159; }
message Entry {
  option (fold.v1.stream) = {name: "bank" value: RECORDS};
  string account = 1;
  oneof event { Move move = 2; Card card = 3; /*event*/ } /*entry*/
}
message Move { int32 cents = 1; Kind kind = 2; /*move*/ }
message Card { oneof event { Move paid = 1; /*card*/ } }
enum Kind { PLAIN = 0; /*kind*/ }
message Account {
  option (fold.v1.table) = {from: "bank" key: "account.{id}" index: {name: "by_cents" fields: "cents"} /*table*/};
  string id = 1;
  int64 cents = 2 /*rule*/; /*account*/
}`

type message = *dynamicpb.Message

type accountKey string

func (k accountKey) AppendKey(dst []byte) ([]byte, error) { return append(dst, "account."+k...), nil }

// release is one release of the bank. All have the same apply and Version.
type release struct {
	records *rowcodec.Stream
	account protoreflect.MessageDescriptor
	desc    *runtime.Desc[accountKey, message]
}

// release compiles bankSchema with pairs of old and new texts.
func (w *world) release(codec string, edits ...string) *release {
	text := strings.NewReplacer(edits...).Replace(strings.Replace(bankSchema, "RECORDS", codec, 1))
	compiler := protocompile.Compiler{Resolver: protocompile.ResolverFunc(func(path string) (protocompile.SearchResult, error) {
		if path == "bank.proto" {
			return protocompile.SearchResult{Source: strings.NewReader(text)}, nil
		}
		file, err := protoregistry.GlobalFiles.FindFileByPath(path)
		return protocompile.SearchResult{Desc: file}, err
	})}
	messages := testkit.Value(compiler.Compile(w.ctx, "bank.proto"))[0].Messages()
	r := &release{records: testkit.Value(rowcodec.CompileStream(dynamicpb.NewMessageType(messages.ByName("Entry")))), account: messages.ByName("Account")}
	r.desc = runtime.NewDesc(runtime.DescConfig[accountKey, message]{
		Zero:     dynamicpb.NewMessageType(r.account).Zero().Interface().(message),
		ParseKey: func(key string) (accountKey, error) { return accountKey(strings.TrimPrefix(key, "account.")), nil },
		KeyOf:    func(m message) (accountKey, error) { return accountKey(get(m, "id").String()), nil },
	})
	return r
}

func get(m message, field protoreflect.Name) protoreflect.Value {
	return m.Get(m.Descriptor().Fields().ByName(field))
}

func parse(md protoreflect.MessageDescriptor, json string) message {
	m := dynamicpb.NewMessage(md)
	testkit.Check(protojson.Unmarshal([]byte(json), m))
	return m
}

// write appends records, which are given as JSON, in the codec of a release.
func (w *world) write(r *release, records ...string) {
	for _, json := range records {
		w.land(w.tail(), "", testkit.Value(rowcodec.EncodeRecords(r.records, []message{parse(r.records.Message.Descriptor(), json)}))...)
	}
}

// amount adds up the numbers that the schema knows in m. It fails for an unknown enum value.
func amount(m protoreflect.Message) (cents int64, err error) {
	for fd, v := range m.Range {
		switch fd.Kind() {
		case protoreflect.Int32Kind, protoreflect.Int64Kind:
			cents += v.Int()
		case protoreflect.MessageKind:
			more, failure := amount(v.Message())
			cents, err = cents+more, errors.Join(err, failure)
		case protoreflect.EnumKind:
			if fd.Enum().Values().ByNumber(v.Enum()) == nil {
				err = errors.New("unknown kind")
			}
		}
	}
	return cents, err
}

// apply adds a record's amount to its account. It writes the account "busy" even if that amount is 0.
func (r *release) apply(accounts runtime.TxTable[accountKey, message], record runtime.Record[message]) error {
	id := get(record.Value, "account").String()
	cents, err := amount(record.Value)
	if err != nil {
		return runtime.RejectRecord(err)
	}
	if cents == 0 && id != "busy" {
		return nil
	}
	if old, ok, err := accounts.Get(accountKey(id)); err != nil {
		return err
	} else if ok {
		cents += get(old, "cents").Int()
	}
	if err := accounts.Put(parse(r.account, fmt.Sprintf(`{"id":%q,"cents":%d}`, id, cents))); err != nil {
		return runtime.RejectRecord(err)
	}
	return nil
}

// Validate refuses a debt if the field cents has a rule.
func (r *release) Validate(m proto.Message) error {
	if proto.Size(r.account.Fields().ByName("cents").Options()) > 0 && get(m.(message), "cents").Int() < 0 {
		return errors.New("a debt")
	}
	return nil
}

// bankLog is the simulated stream as a release reads it.
type bankLog struct {
	*world
	codec *rowcodec.Stream
}

func (l bankLog) Codec() (*rowcodec.Stream, error) { return l.codec, nil }

// bank is a running node.
type bank struct {
	*runtime.Projection
	w        *world
	accounts *runtime.Table[accountKey, message]
}

func (w *world) startBank(r *release, dir string, repair runtime.RepairOptions) bank {
	o := options("1", 0)
	o.Logger, o.Validator, o.Repair = slog.New(slog.DiscardHandler), r, repair
	b := runtime.NewProjectionBuilder(bankLog{w, r.records}, w.open(dir), o)
	accounts := runtime.ProjectedTable(b, r.desc)
	p := testkit.Value(runtime.Project(w.ctx, b, r.apply, func(tx *runtime.Tx) runtime.TxTable[accountKey, message] { return runtime.InTx(tx, r.desc) }))
	w.Cleanup(func() { testkit.Check(p.Close()) })
	return bank{p, w, accounts}
}

func (b bank) decide(records ...message) error {
	_, err := runtime.Decide(b.w.ctx, b.Projection, func(*runtime.Snapshot) any { return nil }, func(any) ([]message, error) { return records, nil })
	return err
}

// finish lets the node catch up, closes it, and returns all that it has served.
func (b bank) finish() string {
	b.w.Helper()
	defer func() { testkit.Check(b.Close()) }()
	ctx, all := b.w.ctx, runtime.PrefixOf(accountKey("a"), 1)
	if err := errors.Join(b.Sync(ctx), b.WaitHydrated(ctx), b.Status().Ready()); err != nil {
		b.w.Fatal(err)
	}
	var out strings.Builder
	for row, err := range b.accounts.List(ctx, all) {
		testkit.Check(err)
		got, _, err := b.accounts.Get(ctx, row.Key)
		cents := get(testkit.Value(got, err), "cents").Int()
		indexed := testkit.Value(runtime.CountIndex[accountKey, message](ctx, b.accounts, "by_cents", runtime.NewIndexKey(runtime.AppendInt(nil, cents), nil)))
		fmt.Fprintf(&out, "%s=%d (revision %d, %d indexed); ", row.Key, cents, row.Rev.Seq(), indexed)
	}
	testkit.Check(testkit.Value(b.VerifyIndexes(ctx)).Err())
	for rej, err := range b.Rejected(ctx) {
		fmt.Fprintf(&out, "set aside %d as %v; ", testkit.Value(rej, err).Revision, rej.Code)
	}
	fmt.Fprintf(&out, "%d rows, %d rejected; Decide: %v", testkit.Value(b.accounts.Count(ctx, all)), b.Status().RejectedKeys, b.decide())
	return out.String()
}

// forgetOrigin makes a store look like one that an earlier version of fold has written.
func (w *world) forgetOrigin(dir string) {
	s := w.open(dir)
	testkit.Check(s.Apply(w.ctx, &store.Batch{Ops: []store.Op{{Key: store.MetaKey("origin"), Delete: true}}}, s.Cursor()))
	testkit.Check(s.Close())
}
