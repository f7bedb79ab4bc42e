//go:build ignore

package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	billingv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/billing/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/billing/v1/billingv1fold"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/internal/tools/bench/synthetic"
)

// transfer reads some accounts, and adds 1 to the balances of the last two, atomically.
type transfer func(ids ...string)

func byTransact(db *fold.DB[billingv1fold.BillingTables]) transfer {
	return func(ids ...string) {
		rig.Check(db.Transact(ctx, func(ctx context.Context, b *fold.Batch) error {
			for i, id := range ids {
				account, _, err := db.Tables.Account.GetIn(ctx, b, billingv1fold.AccountKey{ID: id})
				if err != nil {
					return err
				}
				account.Balance++
				if i >= len(ids)-2 {
					db.Tables.Account.PutIn(b, account)
				}
			}
			return nil
		}))
	}
}

// byBatch is the least that a program could write by hand. It reads its node, and can't bear a conflict.
func byBatch(db *fold.DB[billingv1fold.BillingTables]) transfer {
	return func(ids ...string) {
		b := db.NewBatch()
		for _, id := range ids {
			row, _, err := db.Tables.Account.GetRow(ctx, billingv1fold.AccountKey{ID: id})
			rig.Check(err)
			row.Value.Balance++
			db.Tables.Account.UpdateIn(b, row.Value, row.Rev)
		}
		rig.Check(b.Commit(ctx))
	}
}

func bySTM(n etcdNode) transfer {
	return func(ids ...string) {
		rig.Must(concurrency.NewSTM(n.c, func(stm concurrency.STM) error {
			for i, id := range ids {
				account := &billingv1.Account{Id: id}
				rig.Check(proto.Unmarshal([]byte(stm.Get(n.prefix+id)), account))
				account.Balance++
				if i >= len(ids)-2 {
					stm.Put(n.prefix+id, encode(account))
				}
			}
			return nil
		}, concurrency.WithIsolation(concurrency.Serializable)))
	}
}

// transferRate returns the transfers a second. accounts returns those of a caller.
func transferRate(run transfer, callers int, accounts func(caller int) []string) float64 {
	var mu sync.Mutex
	total, began := 0, time.Now()
	parallel(callers, callers, func(caller int) {
		for time.Since(began) < time.Second {
			run(accounts(caller)...)
			mu.Lock()
			total++
			mu.Unlock()
		}
	})
	return float64(total) / time.Since(began).Seconds()
}

// transfers measures Transact beside etcd's STM, and beside a batch that is written by hand.
func transfers() {
	const syncs = "sync_interval: always"
	single := startNATS(syncs)
	compareTransfers("Transfers, synced", func(string) server { return single }, startEtcd())
	rig.KillAll()

	cluster, etcd := rig.StartNATSCluster(3, syncs), etcdLeader(startEtcdCluster(3))
	primary := func(bucket string) server { return server{"fold", synthetic.CreateBucket(cluster, bucket)} }
	compareTransfers("Transfers, synced, three replicas", primary, etcd)
}

func compareTransfers(line string, natsFor func(bucket string) server, etcd server) {
	const callers = 32
	own := func(caller int) []string { return []string{fmt.Sprint("from", caller), fmt.Sprint("to", caller)} }
	loads := []struct {
		name     string
		callers  int
		accounts func(int) []string
		rates    pair
	}{
		{name: "1 caller", callers: 1, accounts: own},
		{name: "32 callers", callers: callers, accounts: own},
		{name: "32 callers that also read one row", callers: callers, accounts: func(caller int) []string {
			return append([]string{"shared"}, own(caller)...)
		}},
		{name: "32 callers on the same two rows", callers: callers, accounts: func(int) []string { return own(0) }},
	}
	var batches [2][]float64
	for range *rounds {
		name := unique("transfers")
		node, client := openFold(natsFor(name), name, billingv1fold.Billing), openEtcd(etcd, name)
		sides := []transfer{byTransact(node.db), bySTM(client)}
		for _, run := range sides { // creates the rows
			run("shared", "other")
			parallel(callers, 4, func(caller int) { run(own(caller)...) })
		}
		for i := range loads {
			load := &loads[i]
			for side, run := range sides {
				load.rates[side] = append(load.rates[side], transferRate(run, load.callers, load.accounts))
			}
			if i < len(batches) {
				batches[i] = append(batches[i], transferRate(byBatch(node.db), load.callers, own))
			}
		}
		node.close()
		client.close()
	}
	for i, load := range loads {
		load.rates.note(line + ": number a second, " + load.name)
		if i < len(batches) {
			table.Add("The same as batches, from the node's rows: "+line+", "+load.name, "fold", batches[i]...)
		}
	}
}
