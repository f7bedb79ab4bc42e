package following

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	lf "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// spiedStore tells a test how a lookup was answered.
type spiedStore struct {
	*pebblestore.Store
	// seeks counts the iterators over index entries. A lookup that the row file answers opens none.
	seeks atomic.Int64
	// lower is the lower bound of the last iterator of a snapshot.
	lower atomic.Pointer[[]byte]
	// beforeRow, if not nil, is called when a lookup without a snapshot has read a group from the row file, and not yet its row.
	beforeRow func()
}

func (s *spiedStore) Snapshot() (store.Snapshot, error) {
	snap, err := s.Store.Snapshot()
	if err != nil {
		return nil, err
	}
	return spiedSnapshot{snap.(*pebblestore.Snapshot), s}, nil
}

func (s *spiedStore) Groups() (groups.File, uint64) {
	f, asOf := capability.Groups(s.Store)
	if f != nil && s.beforeRow != nil {
		f = spiedFile{f, s.beforeRow}
	}
	return f, asOf
}

type spiedFile struct {
	groups.File
	beforeRow func()
}

func (f spiedFile) Row(ref groups.Ref, asOf uint64, v *store.Value) ([]byte, bool) {
	f.beforeRow()
	return f.File.Row(ref, asOf, v)
}

type spiedSnapshot struct {
	*pebblestore.Snapshot
	spy *spiedStore
}

func (s spiedSnapshot) Groups() (groups.File, uint64) { return capability.Groups(s.Snapshot) }

func (s spiedSnapshot) Iter(o store.IterOptions) (store.Iterator, error) {
	if len(o.Lower) > 0 && o.Lower[0] == byte(store.SpaceIndex) {
		s.spy.seeks.Add(1)
	}
	s.spy.lower.Store(new(slices.Clone(o.Lower)))
	return s.Snapshot.Iter(o)
}

// lookupNode is a bucket, a fold of it, and a model of its rows.
type lookupNode struct {
	t     *testing.T
	ctx   context.Context
	r     *rand.Rand
	log   *kvtest.Log
	fs    vfs.FS
	dir   string
	store *spiedStore
	fold  *runtime.Fold
	table lf.ServiceTable

	rows    services
	values  int       // how many have been written
	touched []service // the old and new values of the last writes

	settled bool           // the row file has all commits
	damaged bool           // the row file may have flipped bytes that no read has found yet
	seen    map[string]int // how often each case has come up
}

func newLookupNode(t *testing.T, seed uint64, fs vfs.FS) *lookupNode {
	n := &lookupNode{t: t, ctx: t.Context(), r: rand.New(rand.NewPCG(seed, 0)), log: rig.NewLog(), fs: fs, dir: t.TempDir()}
	n.rows, n.seen = services{}, map[string]int{}
	t.Cleanup(n.stop)
	return n
}

// start starts a fold of the generated tables.
func (n *lookupNode) start(opts ...runtime.TableOption) {
	n.startWith(func(b *runtime.Builder) (err error) {
		n.table, err = lf.RegisterService(b, opts...)
		return err
	})
}

func (n *lookupNode) startWith(register func(*runtime.Builder) error) {
	s, err := pebblestore.Open(n.dir, pebblestore.Options{FS: n.fs, Durability: pebblestore.None, Memory: &pebblestore.Memory{Bytes: 8 << 20}, MemTableBytes: 1 << 20, MinFreeBytes: -1, BallastBytes: -1})
	testkit.Must(n.t, err)
	n.store, n.settled = &spiedStore{Store: s}, false
	b := runtime.NewBuilder(n.log, n.store, runtime.Options{Logger: rig.Quiet})
	_, err = lf.RegisterRemark(b)
	if err = errors.Join(err, register(b)); err == nil {
		n.fold, err = b.Start(n.ctx)
	}
	if err != nil {
		n.t.Fatal(err, s.Close())
	}
	n.catchUp()
}

func (n *lookupNode) stop() {
	if f := n.fold; f != nil {
		n.fold = nil
		testkit.Must(n.t, f.Close())
	}
}

func (n *lookupNode) catchUp() { (&rig.Tables{Fold: n.fold}).CaughtUp(n.t, n.log) }

func (n *lookupNode) settle() {
	n.catchUp()
	testkit.Must(n.t, n.store.Settle(testkit.Context(n.t)))
	n.settled = true
}

// record changes the model. s is nil for a delete.
func (n *lookupNode) record(k lf.ServiceKey, s *lookedv1.Service) {
	n.settled = false
	if old, ok := n.rows[k]; ok {
		n.touched = append(n.touched, old)
	}
	delete(n.rows, k)
	if s != nil {
		n.values++
		s.Padding = fmt.Sprint(n.values, " ", s.Padding)
		n.rows[k] = service{Service: s}
		n.touched = append(n.touched, n.rows[k])
	}
}

func (n *lookupNode) put(s *lookedv1.Service) {
	n.record(service{Service: s}.key(), s)
	_, err := lf.NewServiceWriter(n.log).Put(n.ctx, s)
	testkit.Must(n.t, err)
}

func (n *lookupNode) delete(k lf.ServiceKey, opts ...runtime.DeleteOption) {
	n.record(k, nil)
	testkit.Must(n.t, lf.NewServiceWriter(n.log).Delete(n.ctx, k, opts...))
}

// putRejected writes a value that can't be decoded, or that has an invalid pattern.
func (n *lookupNode) putRejected(k lf.ServiceKey) {
	n.catchUp() // or else the fold may never see the value that it should keep
	s := someService(n.r, k)
	if n.r.IntN(2) == 0 {
		s.Hosts = append(s.Hosts, "not valid")
		rig.Set(n.t, n.log, k.String(), s)
	} else {
		n.log.Set(k.String(), "\xff")
	}
	if old, ok := n.rows[k]; ok {
		n.rows[k], n.touched = service{old.Service, true}, append(n.touched, old)
	}
	n.settled = false
}

func (n *lookupNode) writeBatch() {
	batch, w, has := runtime.NewBatch(n.log), lf.NewServiceWriter(n.log), map[lf.ServiceKey]bool{}
	for range 4 {
		switch k := someKey(n.r); {
		case has[k]:
		case n.r.IntN(4) == 0:
			has[k] = true
			n.record(k, nil)
			w.DeleteIn(batch, k)
		default:
			has[k] = true
			n.record(k, someService(n.r, k))
			w.PutIn(batch, n.rows[k].Service)
		}
	}
	testkit.Must(n.t, batch.Commit(n.ctx))
}

// write makes some random changes, and waits until the fold has them.
func (n *lookupNode) write(changes int) {
	for range changes {
		k := someKey(n.r)
		switch s, kind := someService(n.r, k), n.r.IntN(20); {
		case kind < 2:
			n.delete(k)
		case kind < 3:
			n.delete(k, runtime.Purge())
		case kind < 5:
			n.putRejected(k)
		case kind < 7:
			n.writeBatch()
		case kind < 9:
			n.settled = false
			rig.Set(n.t, n.log, lf.RemarkKey(k).String(), &lookedv1.Remark{Tenant: k.Tenant, Id: k.ID})
		case kind < 12 && n.rows[k].Service != nil: // a new value with the same entries
			s = proto.CloneOf(n.rows[k].Service)
			s.Padding = ""
			n.put(s)
		default:
			n.put(s)
		}
	}
	n.catchUp()
}

func (n *lookupNode) putLarge() {
	s := someService(n.r, someKey(n.r))
	s.Token, s.Hosts, s.Padding = fmt.Append(nil, "large", n.values), append(s.Hosts, "a.b"), strings.Repeat("x", 65<<10)
	n.put(s)
}

// setCrowd gives the crowd so many rows.
func (n *lookupNode) setCrowd(size int) {
	for i := range crowdSize {
		s := someService(n.r, lf.ServiceKey{Tenant: "crowd", ID: uint32(i)})
		s.Hosts, s.Zone, s.Path = []string{crowdHost}, "eu", crowdPath(i)
		if i < size {
			n.put(s)
		} else {
			n.delete(service{Service: s}.key())
		}
	}
}

func (n *lookupNode) rowFiles() []string {
	return testkit.Value(filepath.Glob(filepath.Join(n.dir, "rows-?.hash")))
}

// rowFile returns the name of the row file of a store that was settled and then closed.
func (n *lookupNode) rowFile() string {
	names := n.rowFiles()
	if len(names) != 1 {
		n.t.Fatalf("the row files are %q, want one", names)
	}
	return names[0]
}

// flipBits damages the row file, except for the seal at its end. The file's size varies between runs, so n.r must not depend on it.
func (n *lookupNode) flipBits() {
	data, r := testkit.Value(os.ReadFile(n.rowFile())), rand.New(rand.NewPCG(n.r.Uint64(), 0))
	for range 1 + len(data)/500 {
		data[r.IntN(len(data)*3/4)] ^= 1 << r.IntN(8)
	}
	testkit.Must(n.t, os.WriteFile(n.rowFile(), data, 0o600))
	n.damaged = true
}

// otherRelease returns the table Service with other indexes. edit changes an index, and returns false to remove it.
func otherRelease(edit func(*foldv1.Index) bool) *runtime.Desc[lf.ServiceKey, *dynamicpb.Message] {
	file := protodesc.ToFileDescriptorProto(lookedv1.File_looked_v1_looked_proto)
	options := file.MessageType[0].Options
	table := proto.GetExtension(options, foldv1.E_Table).(*foldv1.Table)
	table.Index = slices.DeleteFunc(table.Index, func(ix *foldv1.Index) bool { return !edit(ix) })
	proto.SetExtension(options, foldv1.E_Table, table)
	message := testkit.Value(protodesc.NewFile(file, protoregistry.GlobalFiles)).Messages().Get(0)
	return runtime.NewDesc(runtime.DescConfig[lf.ServiceKey, *dynamicpb.Message]{
		ParseKey: lf.ParseServiceKey,
		KeyOf:    func(m *dynamicpb.Message) (lf.ServiceKey, error) { return lf.ServiceKeyOf(asGenerated(m)) },
		Zero:     dynamicpb.NewMessageType(message).Zero().Interface().(*dynamicpb.Message),
	})
}

func asGenerated(m proto.Message) *lookedv1.Service {
	s, ok := m.(*lookedv1.Service)
	if !ok {
		s = new(lookedv1.Service)
		testkit.Check(proto.Unmarshal(testkit.Value(proto.Marshal(m)), s))
	}
	return s
}
