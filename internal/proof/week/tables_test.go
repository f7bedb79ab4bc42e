package week

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
)

// key names a row in any of the tables.
type key struct {
	group string
	id    int
}

func (k key) String() string { return fmt.Sprint(k.group, ".", k.id) }

// schemaBucket is the name of the tables' bucket in their schema.
const schemaBucket = "test"

// absent is the value of a row that does not exist. Every row holds a positive number.
const absent = 0

// table hides the types of a generated table.
type table interface {
	schema() fold.Schema[replica]
	writer(runtime.Bucket) writer
}

// writer is a program without a node.
type writer interface {
	// put pads the row by that many bytes. A ttl of 0 makes it permanent.
	put(ctx context.Context, k key, value, padding int, ttl time.Duration) error
	delete(ctx context.Context, k key) error
}

// replica is a table of a node.
type replica interface {
	// increment adds 1 to a row with Mutate, and returns the value that it has replaced.
	increment(ctx context.Context, k key) (int, error)
	rows(ctx context.Context) (map[key]int, error)
}

var (
	// routes has no on_age_out.
	routes = &typed[ft.RouteKey, *pb.Route]{
		desc: ft.RouteDesc, all: ft.RouteAll(),
		keyOf: func(k key) ft.RouteKey { return ft.RouteKey{Tenant: k.group, Domain: strconv.Itoa(k.id)} },
		encode: func(k key, text string) *pb.Route {
			return &pb.Route{Tenant: k.group, Domain: strconv.Itoa(k.id), NodeId: text}
		},
		decode: func(r *pb.Route) (key, string) { return key{r.GetTenant(), number(r.GetDomain())}, r.GetNodeId() },
	}
	// notes has ON_AGE_OUT_KEEP.
	notes = &typed[ft.RouteMetaKey, *pb.RouteMeta]{
		desc: ft.RouteMetaDesc, all: ft.RouteMetaAll(),
		keyOf: func(k key) ft.RouteMetaKey { return ft.RouteMetaKey{Tenant: k.group, Domain: strconv.Itoa(k.id)} },
		encode: func(k key, text string) *pb.RouteMeta {
			return &pb.RouteMeta{Tenant: k.group, Domain: strconv.Itoa(k.id), Note: text}
		},
		decode: func(r *pb.RouteMeta) (key, string) { return key{r.GetTenant(), number(r.GetDomain())}, r.GetNote() },
	}
	// sessions has ON_AGE_OUT_DROP.
	sessions = &typed[ft.SessionKey, *pb.Session]{
		desc: ft.SessionDesc, all: ft.SessionAll(),
		keyOf: func(k key) ft.SessionKey { return ft.SessionKey{Region: k.group, ID: int64(k.id)} },
		encode: func(k key, text string) *pb.Session {
			return &pb.Session{Region: k.group, Id: int64(k.id), User: text}
		},
		decode: func(r *pb.Session) (key, string) { return key{r.GetRegion(), int(r.GetId())}, r.GetUser() },
	}
)

// number parses a padded number. The empty text of a missing row gives absent.
func number(text string) int {
	n, _ := strconv.Atoi(strings.TrimSpace(text))
	return n
}

// typed implements table. It keeps a row's value in a string field.
type typed[K fold.Key, V proto.Message] struct {
	desc   *fold.Desc[K, V]
	all    fold.Prefix[K]
	keyOf  func(key) K
	encode func(key, string) V
	decode func(V) (key, string)
}

func (t *typed[K, V]) schema() fold.Schema[replica] {
	return runtime.NewSchema(schemaBucket, func(b *runtime.Binder) replica {
		return typedReplica[K, V]{t, runtime.BindTable(b, t.desc), runtime.BindWriter(b, t.desc)}
	})
}

func (t *typed[K, V]) writer(b runtime.Bucket) writer { return typedWriter[K, V]{t, b} }

type typedWriter[K fold.Key, V proto.Message] struct {
	*typed[K, V]
	bucket runtime.Bucket
}

func (w typedWriter[K, V]) put(ctx context.Context, k key, value, padding int, ttl time.Duration) error {
	options := []fold.WriterOption{runtime.WithLogicalBucket(schemaBucket)}
	if ttl > 0 {
		options = append(options, fold.WithTTL(ttl))
	}
	row := w.encode(k, strconv.Itoa(value)+strings.Repeat(" ", padding))
	_, err := runtime.NewWriter(w.bucket, w.desc, options...).Put(ctx, row)
	return err
}

func (w typedWriter[K, V]) delete(ctx context.Context, k key) error {
	return runtime.NewWriter(w.bucket, w.desc, runtime.WithLogicalBucket(schemaBucket)).Delete(ctx, w.keyOf(k))
}

type typedReplica[K fold.Key, V proto.Message] struct {
	*typed[K, V]
	reads  *fold.Table[K, V]
	writes *fold.Writer[K, V]
}

func (r typedReplica[K, V]) increment(ctx context.Context, k key) (was int, err error) {
	_, err = r.writes.Mutate(ctx, r.keyOf(k), func(old V, _ bool) (V, error) {
		_, text := r.decode(old)
		was = number(text)
		return r.encode(k, strconv.Itoa(was+1)), nil
	})
	return was, err
}

func (r typedReplica[K, V]) rows(ctx context.Context) (map[key]int, error) {
	rows := map[key]int{}
	for row, err := range r.reads.List(ctx, r.all) {
		if err != nil {
			return nil, err
		}
		k, text := r.decode(row.Value)
		rows[k] = number(text)
	}
	return rows, nil
}
