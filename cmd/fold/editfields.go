package main

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/row/rowtext"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// editRetries is higher than Mutate's limit, since the processes of a script don't take turns as its callers do.
const editRetries = 100

// changes returns what --set and --unset ask for. Its errors quote no value.
func (w *editCommand) changes() (all []*rowtext.Edit, _ error) {
	for i, arg := range slices.Concat(w.set, w.unset) {
		isSet := i < len(w.set)
		pair, hasValue := cli.ParsePair(arg)
		name := rowtext.ProtoPath(w.table.Codec.Message.Descriptor(), pair.Name)
		var change *rowtext.Edit
		var err error
		switch {
		case isSet && !hasValue:
			return nil, cli.Usage("write --set FIELD=VALUE", "--set lacks an equals sign")
		case !isSet && hasValue:
			return nil, cli.Usage("write --unset FIELD", "--unset takes no value")
		case w.table.Schema.HasVar(name):
			return nil, cli.Usage(hintMoveRow, "field %s is part of the key, which an edit can't change", name)
		case isSet:
			change, err = rowtext.Set(textTable(w.table), w.table.Types, pair.Name, pair.Value)
		default:
			change, err = rowtext.Unset(textTable(w.table), pair.Name)
		}
		if err != nil {
			return nil, cli.Usage(runtime.Hint(err), "%w", err)
		}

		if j := slices.IndexFunc(all, change.Contradicts); j >= 0 {
			return nil, cli.Usage("leave one out", "the changes of %s and %s contradict each other",
				all[j].Field, change.Field)
		}
		all = append(all, change)
	}
	return all, nil
}

// editFields applies changes to the row as it is at the time of the write.
func (w *editCommand) editFields(ctx context.Context, key string, changes []*rowtext.Edit) error {
	w.retries = editRetries
	defer w.warnOfWrittenTTL()
	return w.write(ctx, key, func(old *kv.Update) (_ *kv.BatchOp, action string, err error) {
		if old == nil {
			return nil, "", w.noRow(key, w.kept)
		}
		w.old = old
		if w.decoded, err = w.table.Decode(old); err != nil {
			const hint = "nothing was written; replace the value with fold put, or in the editor of fold edit"
			return nil, "", failure(hint, "the stored value can't be read: %w", err)
		}

		row := rowtext.Row{Message: proto.Clone(w.decoded), Vars: w.table.KeyOnly(key)}
		row.TTL, row.NoTTL = w.ttl, w.given("ttl") && w.ttl == 0
		for _, change := range changes {
			change.Apply(row.Message)
			row.PlaceholderAsText = row.PlaceholderAsText || change.PlaceholderAsText
		}
		op, err := w.update(row)
		if op == nil {
			return nil, "unchanged", err
		}
		return op, "edited", err
	})
}
