package migrate

import (
	"github.com/typedfold/fold/internal/fold/index"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/schema"
	"github.com/typedfold/fold/runtime/store"
)

// planPatterns plans a refold if a release that accepts invalid patterns has used the store. Unless the schema needs one
// anyway, it checks only the patterns: an upgrade must not apply a changed validator to stored rows.
func (p *tablePlan) planPatterns(g store.Getter) (err error) {
	t := &p.table
	p.unchecked, err = index.Unchecked(g, t.Codec.Schema)
	if err != nil || !p.unchecked || p.verdict.Class == schema.Refold {
		return err
	}
	p.verdict.Class = schema.Refold
	t.Serves = func(*kv.Update) bool { return true }
	t.Recheck = func(u *kv.Update, stored []byte, _ bool) ([]byte, error) {
		if stored != nil {
			return stored, nil
		}
		return t.RejectPatterns(u), nil
	}
	return nil
}
