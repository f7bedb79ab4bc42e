package setup

import (
	"context"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/sidebucket"
)

// Room is what an account has for streams of one storage and one number of replicas. A limit of -1 is none.
type Room struct {
	// Tier is "" unless the account has limits for each number of replicas, such as "R3".
	Tier       string `json:"tier,omitempty"`
	Storage    string `json:"storage"`
	Streams    int    `json:"streams"`
	MaxStreams int    `json:"max_streams"`
	Bytes      int64  `json:"bytes"`
	// Reserved is the sum of the streams' size limits. It is a lower bound unless Exact is true.
	Reserved         int64 `json:"reserved_bytes"`
	Exact            bool  `json:"reserved_exact"`
	MaxBytes         int64 `json:"max_bytes"`
	MaxBytesRequired bool  `json:"max_bytes_required"`

	maxStreamBytes int64
	// maxConsumers limits the folds of each stream, if it is above 0.
	maxConsumers int
	// copies is how often a stream's size counts. Without tiers, each replica does.
	copies int64
}

// room returns the account's room for streams like c. known are some of the account's streams.
func (b *Bucket) room(ctx context.Context, c *config, known []Stream) (*Room, error) {
	var account jetstream.AccountInfo
	if err := b.request(ctx, "INFO", nil, &account); err != nil {
		return nil, fmt.Errorf("read the account's limits: %w", err)
	}
	r := roomIn(&account, c)
	if r.Tier != "" {
		return r, nil
	}
	// The server reports each stream's reservation once, but enforces it for each replica.
	others := r.Streams
	for _, s := range known {
		if s.Domain != b.domain() || s.Replicas == 0 {
			continue
		}
		others--
		if s.Storage == r.Storage {
			r.Reserved += s.MaxBytes * int64(s.Replicas-1)
		}
	}
	r.Exact = others <= 0 || b.domain() == "" && b.js.Conn().ConnectedClusterName() == ""
	if !r.Exact && r.MaxBytes > 0 {
		if sum, err := b.sumReserved(ctx, c.Storage); err == nil {
			r.Reserved, r.Exact = sum, true
		}
	}
	return r, nil
}

func roomIn(account *jetstream.AccountInfo, c *config) *Room {
	replicas := int64(max(c.Replicas, 1))
	tier, r := account.Tier, &Room{Storage: storageName(c.Storage), copies: replicas}
	if len(account.Tiers) > 0 {
		r.Tier, r.copies, r.Exact = fmt.Sprint("R", replicas), 1, true
		tier = account.Tiers[r.Tier] // one that is absent has no room
	}
	limits := tier.Limits
	r.Streams, r.MaxStreams, r.MaxBytesRequired = tier.Streams, limits.MaxStreams, limits.MaxBytesRequired
	r.maxConsumers = limits.MaxConsumers
	if single, ok := account.Tiers["R1"]; ok { // a fold's consumer has one replica
		r.maxConsumers = single.Limits.MaxConsumers
	}
	if r.MaxStreams <= 0 {
		r.MaxStreams = -1
	}
	r.Bytes, r.Reserved = int64(tier.Store), int64(tier.ReservedStore)
	r.MaxBytes, r.maxStreamBytes = limits.MaxStore, limits.StoreMaxStreamBytes
	if c.Storage == jetstream.MemoryStorage {
		r.Bytes, r.Reserved = int64(tier.Memory), int64(tier.ReservedMemory)
		r.MaxBytes, r.maxStreamBytes = limits.MaxMemory, limits.MemoryMaxStreamBytes
	}
	if r.Tier != "" { // its use includes all replicas, and its limit does not
		r.Bytes /= replicas
	}
	return r
}

// sumReserved adds up the size limits of all replicas of the account's streams.
func (b *Bucket) sumReserved(ctx context.Context, storage jetstream.StorageType) (sum int64, err error) {
	for offset := 0; ; {
		var page struct {
			Total   int
			Streams []jetstream.StreamInfo
			Missing []string
		}
		if err := b.request(ctx, "STREAM.LIST", map[string]int{"offset": offset}, &page); err != nil {
			return 0, err
		}
		if len(page.Missing) > 0 {
			return 0, fmt.Errorf("%d streams do not answer", len(page.Missing))
		}
		for _, s := range page.Streams {
			if s.Config.Storage == storage {
				sum += max(s.Config.MaxBytes, 0) * int64(s.Config.Replicas)
			}
		}
		offset += len(page.Streams)
		if offset >= page.Total || len(page.Streams) == 0 {
			return sum, nil
		}
	}
}

func (r *Room) String() string {
	text := fmt.Sprint("streams: ", r.Streams)
	if r.MaxStreams >= 0 {
		text += fmt.Sprint(" of ", r.MaxStreams)
	}
	text += fmt.Sprintf("; %s storage: %s used", r.Storage, size(r.Bytes))
	if r.MaxBytes >= 0 {
		reserved := size(r.Reserved)
		if !r.Exact {
			reserved = "at least " + reserved
		}
		text += fmt.Sprintf(" and %s reserved of %s", reserved, size(r.MaxBytes))
	}
	if r.Tier != "" {
		text += "; tier " + r.Tier
	}
	return text
}

// leastFiles is the room that the object store is taken to need. Its real limit depends on what the account has left.
const leastFiles = 1 << 20

// admit returns an error if the account can't hold some new side buckets, and a new data bucket unless that is nil.
func (r *Room) admit(data *config, kinds []sidebucket.Kind) error {
	streams, bytes := len(kinds), int64(0)
	for _, k := range kinds {
		bytes += k.MaxBytes()
		if k == sidebucket.Files {
			bytes += leastFiles
		}
	}
	free := max(r.MaxBytes-r.Reserved, 0)
	hint := "choose fewer side buckets, as by --with fleet or --with none, or make room in the account"
	if data != nil {
		if err := r.admitSettings(data); err != nil {
			return err
		}
		streams++
	}
	if streams > 0 && r.MaxStreams >= 0 && r.Streams+streams > r.MaxStreams {
		return refuse(hint, "the account has %d of its %d streams, and this needs %d more", r.Streams, r.MaxStreams, streams)
	}
	if data != nil {
		if fits := (free/r.copies - bytes) >> 20 << 20; fits > 0 {
			hint = fmt.Sprintf("give --max-bytes %s or less, %s", sizeFlag(fits), hint)
		}
		bytes += max(data.MaxBytes, 0)
	}
	if r.MaxBytes < 0 || bytes*r.copies <= free {
		return nil
	}
	needs := size(bytes * r.copies)
	if r.copies > 1 {
		needs += fmt.Sprintf(", which is %s for each of %d replicas", size(bytes), r.copies)
	}
	return refuse(hint, "the account has %s left of its %s of %s storage, and this needs %s", size(free), size(r.MaxBytes), r.Storage, needs)
}

// admitMove returns an error if the account can't hold a stream of the other storage once that has a size limit of bytes.
func (r *Room) admitMove(s Stream, bytes int64) error {
	const hint = "remove or shrink other streams, or raise the account's limits; then run the command again"
	free := max(r.MaxBytes-max(r.Reserved, r.Bytes), 0)
	others := r.Streams
	if r.Tier == "" || r.Tier == fmt.Sprint("R", s.Replicas) {
		others--
	}
	switch {
	case r.MaxStreams >= 0 && others >= r.MaxStreams:
		return refuse(hint, "the account has %d of its %d streams", r.Streams, r.MaxStreams)
	case r.maxStreamBytes > 0 && bytes > r.maxStreamBytes:
		return refuse(hint, "the account limits each stream to %s, and this needs %s", size(r.maxStreamBytes), size(bytes))
	case r.MaxBytes >= 0 && bytes*r.copies > free:
		return refuse(hint, "the account has %s left of its %s of %s storage, and this needs %s", size(free), size(r.MaxBytes), r.Storage, size(bytes*r.copies))
	}
	return nil
}

func (r *Room) admitSettings(data *config) error {
	otherStorage := "give --storage memory"
	if data.Storage == jetstream.MemoryStorage {
		otherStorage = "give --storage file"
	}
	switch {
	case r.MaxBytes == 0 && r.Tier != "":
		return refuse(otherStorage+", or other --replicas", "the account has no %s storage in tier %s", r.Storage, r.Tier)
	case r.MaxBytes == 0:
		return refuse(otherStorage, "the account has no %s storage", r.Storage)
	case r.MaxBytesRequired && data.MaxBytes <= 0:
		return refuse("give one, such as --max-bytes 10MB", "the account requires a size limit (%v)", r)
	case r.maxStreamBytes > 0 && data.MaxBytes > r.maxStreamBytes:
		return refuse("give --max-bytes "+sizeFlag(r.maxStreamBytes)+" or less", "the account limits each stream to %s", size(r.maxStreamBytes))
	}
	return nil
}

// nearlyFull reports whether nine tenths of a limit are used.
func nearlyFull(used, limit int64) bool { return limit > 0 && used >= limit-limit/10 }

// findings checks the room. absent are the side buckets that it does not hold.
func (r *Room) findings(absent []sidebucket.Kind) (all []Finding) {
	const hint = "remove or shrink other streams, or raise the account's limits"
	if nearlyFull(r.Bytes, r.MaxBytes) {
		text := fmt.Sprintf("the account uses %s of its %s of %s storage, and refuses all writes once it is full", size(r.Bytes), size(r.MaxBytes), r.Storage)
		all = append(all, Finding{Level: Problem, Subject: "account", Topic: "full", Text: text, Hint: hint})
	}
	byFeature := map[string][]sidebucket.Kind{}
	for _, k := range absent {
		byFeature[k.Feature()] = append(byFeature[k.Feature()], k)
	}
	var excluded []string
	for _, feature := range featuresOf(absent) {
		if r.admit(nil, byFeature[feature]) != nil {
			excluded = append(excluded, feature)
		}
	}
	if len(excluded) > 0 {
		text := "the account has no room for the side buckets of: " + strings.Join(excluded, ", ")
		all = append(all, Finding{Level: Note, Subject: "account", Topic: "room", Text: text, Hint: "if you need those, " + hint})
	}
	return all
}

// defaultMaxConsumers is the limit of nats-server 2.15 for a stream, if neither it nor its account has one.
const defaultMaxConsumers = 1000

// consumerFindings reports a limit of consumers that is not the bucket's own, and keeps folds out or soon will.
// ofAccount is the account's limit. info is nil if the bucket is absent.
func (b *Bucket) consumerFindings(info *jetstream.StreamInfo, ofAccount int) []Finding {
	if info == nil {
		return nil
	}
	const need = "each node needs one, and another during an audit"
	used := info.State.Consumers
	if nearlyFull(int64(used), int64(ofAccount)) {
		return []Finding{{
			Level: Problem, Subject: "account", Topic: "consumers", Hint: "raise the account's max_consumers",
			Text: fmt.Sprintf("%v has %d of the %d consumers that the account allows it; %s", b, used, ofAccount, need),
		}}
	}
	hasDefault := ofAccount <= 0 && info.Config.MaxConsumers <= 0 && !before(b.serverVersion(info), 15, 0)
	if hasDefault && nearlyFull(int64(used), defaultMaxConsumers) && used <= defaultMaxConsumers {
		return []Finding{b.finding(Problem, "full", "run: "+b.fixCommand("--max-consumers", "100000"),
			"has %d of the %d consumers that the server allows by default; %s", used, defaultMaxConsumers, need)}
	}
	return nil
}
