package sidebucket

import (
	"fmt"
	"math"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
)

// Unlimited is the size of a [Room] that nothing limits.
const Unlimited = math.MaxInt64 / 8

const (
	// A new object store gets a third of the free room, but smallStore if that is free, and at least leastStore.
	leastStore, smallStore = 256 << 10, 2 << 20
	// largeStore limits a new object store beside a small data bucket, since servers reserve their disks for it.
	largeStore = 1 << 30
)

// budget is what an account leaves for an object store that has the replicas of its data bucket. Sizes are bytes of one replica.
//
// A server checks two sums against the account's limit: the max_bytes of all streams when one is created or updated, and
// the stored bytes at each write. So a stream without max_bytes can fill the room that another has reserved.
type budget struct {
	// hold is the most that the store may hold without taking the data's room.
	hold int64
	// most is the largest size limit that it may get, and share the largest that it gets unless an artifact needs more.
	most, share int64
	// needsLimit is false if the account neither limits its storage nor requires max_bytes.
	needsLimit bool
}

// quota is an account's limits and use, for one kind of storage and one number of replicas.
type quota struct {
	// limit applies to the sum of all replicas, unless tiered is true.
	limit, streamLimit int64
	tiered, required   bool
	// used counts each replica, and reserved only one.
	used, reserved int64
}

func quotaOf(account *jetstream.AccountInfo, storage jetstream.StorageType, replicas int64) quota {
	t, tiered := account.Tiers[fmt.Sprint("R", replicas)]
	if !tiered {
		t = account.Tier
	}
	q := quota{limit: t.Limits.MaxStore, streamLimit: t.Limits.StoreMaxStreamBytes, used: int64(t.Store), reserved: int64(t.ReservedStore)}
	if storage == jetstream.MemoryStorage {
		q = quota{limit: t.Limits.MaxMemory, streamLimit: t.Limits.MemoryMaxStreamBytes, used: int64(t.Memory), reserved: int64(t.ReservedMemory)}
	}
	q.tiered, q.required = tiered, t.Limits.MaxBytesRequired
	return q
}

// subtract removes a stream from the sums.
func (q *quota) subtract(stream *jetstream.StreamInfo) {
	q.used = max(q.used-int64(stream.State.Bytes)*replicasOf(stream), 0)
	q.reserved = max(q.reserved-max(stream.Config.MaxBytes, 0), 0)
}

func replicasOf(stream *jetstream.StreamInfo) int64 { return int64(max(stream.Config.Replicas, 1)) }

// budgetOf returns the budget of the object store files, which is nil if it does not exist.
func budgetOf(account *jetstream.AccountInfo, data, files *jetstream.StreamInfo) budget {
	storage, replicas := data.Config.Storage, replicasOf(data)
	if files != nil {
		storage = files.Config.Storage
	}
	q := quotaOf(account, storage, replicas)
	if files != nil && (!q.tiered || replicasOf(files) == replicas) {
		q.subtract(files)
	}
	b := budget{hold: Unlimited, most: Unlimited, share: Unlimited, needsLimit: q.required}
	if q.limit >= 0 {
		b = q.divide(data, storage)
	}
	if q.streamLimit > 0 {
		b.most, b.share = min(b.most, q.streamLimit), min(b.share, q.streamLimit)
	}
	return b
}

// divide splits a limited quota, whose sums do not include the object store.
func (q quota) divide(data *jetstream.StreamInfo, storage jetstream.StorageType) budget {
	var forData int64
	if data.Config.Storage == storage {
		forData = max(data.Config.MaxBytes, int64(data.State.Bytes))
		q.subtract(data)
	}
	replicas, total := replicasOf(data), min(q.limit, Unlimited)
	if !q.tiered {
		total /= replicas
		// The account does not show the replicas of other streams. Assume the data bucket's, unless that is impossible.
		if q.reserved > total-forData {
			q.reserved /= replicas
		}
	}
	var small int64 // the other side buckets may not exist yet
	for _, k := range Kinds() {
		small += k.MaxBytes()
	}
	forOthers := max(q.reserved, q.used/replicas, min(small, total/4))
	free := max(total-forData-forOthers, 0)
	b := budget{hold: max(total-forData-q.used/replicas, 0), most: free, needsLimit: true}
	if data.Config.Storage == storage && data.Config.MaxBytes <= 0 { // it may grow at any time
		b.hold, b.most = b.hold/3*2, b.most/3*2
	}
	b.share = min(max(free/3, smallStore), b.most)
	// A large reservation would keep the data bucket from getting three replicas later.
	tripled := total/3 - forData - forOthers
	if replicas == 1 && !q.tiered && jsapi.Clustered(data) && tripled >= leastStore {
		b.share = min(b.share, tripled)
	}
	return b
}

// first returns the first size limit of a store that holds used bytes.
func (b budget) first(data *jetstream.StreamInfo, used int64) int64 {
	rows := min(max(data.Config.MaxBytes, int64(data.State.Bytes)), Unlimited)
	return min(max(min(b.share, max(largeStore, 4*rows)), 2*used), b.most)
}
