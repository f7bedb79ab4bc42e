package node

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
)

// reloadTime is how long the imagined proxy takes to load a config. It exceeds the time between two views.
const reloadTime = 3 * lookEvery

// proxy has the rows of record.DeployKeys, as the function of Render last loaded them.
type proxy struct{ rows atomic.Pointer[[]record.Row] }

func (p *proxy) loaded() []record.Row {
	if rows := p.rows.Load(); rows != nil {
		return *rows
	}
	return nil
}

// render keeps the proxy up to date until the node closes.
func (n *node) render() {
	err := n.edge.Render(context.Background(), func(ctx context.Context, tables lifev1fold.EdgeTables) error {
		var rows []record.Row
		for _, name := range record.DeployKeys {
			key, err := lifev1fold.ParseItemKey(name)
			if err != nil {
				return err
			}
			row, _, err := tables.Item.GetRow(ctx, key)
			if err != nil {
				return err
			}
			rows = append(rows, record.Row{Key: name, Rev: row.Rev.Seq(), Stamp: row.Value.GetStamp()})
		}
		if !pause(ctx, reloadTime) {
			return ctx.Err()
		}
		n.proxy.rows.Store(&rows)
		return nil
	}, lifev1fold.ItemDesc)
	if !errors.Is(err, fold.ErrStopped) {
		n.log.Error("Render has ended", "err", err)
	}
}
