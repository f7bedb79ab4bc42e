package plan

import (
	"bytes"
	"fmt"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/runtime/kv"
)

// merge sets c.New to the wanted row, with the status of c.Old and what c.Old has beyond the schema.
// It reports whether c.Old is that row already, apart from its TTL. It refuses a change that the status makes invalid.
func (p *Plan) merge(c *Change) (same bool, err error) {
	same, err = c.merge()
	keepsNever := c.Old.TTL < 0 && c.New.TTL == 0 && !c.wanted.NoTTL
	if c.Old.Exists() && (c.wanted.KeepsTTL || keepsNever) {
		kept := gate.Keeping(kv.PutOptions{}, c.Old.At(c.Key))
		c.New.TTL, c.New.Expires = kept.TTL, kept.Expires
	}
	if err != nil || same {
		return same, err
	}
	return false, p.checkStatus(c)
}

// HasWantedTTL reports whether the old value's TTL is no difference. After a write that has kept its deadline, such
// as that of a status, the TTL may be only the rest of the wanted one.
func (c *Change) HasWantedTTL() bool {
	switch {
	case c.New.Expires != 0:
		return c.New.Expires == c.Old.At(c.Key).Deadline()
	case c.Old.Expires != 0:
		return c.New.TTL > 0 && (c.New.TTL >= c.Old.TTL || c.New.sameTTL(&c.Old.Value))
	}
	return c.New.sameTTL(&c.Old.Value) && (c.New.TTL < 0) == (c.Old.TTL < 0)
}

// checkStatus returns an error if the wanted row is valid, but not with the status in c.New.
func (p *Plan) checkStatus(c *Change) error {
	if !c.Table.HasStatus() || p.validate == nil || c.New.sameBytes(&c.wanted.Value) {
		return nil
	}
	if err := p.validate(c.Table, c.New.At(c.Key)); err != nil && p.validate(c.Table, c.wanted.At(c.Key)) == nil {
		return fmt.Errorf("the row is invalid with its stored status: %w", err)
	}
	return nil
}

func (c *Change) merge() (same bool, err error) {
	c.New = c.wanted.Value
	if c.Old.Exists() && c.New.sameBytes(&c.Old.Value) {
		return true, nil
	}
	if c.wanted.Exact || c.Table == nil {
		return c.mergeExact()
	}
	if !c.Old.Exists() {
		return false, nil
	}
	old := c.Old.At(c.Key)
	if _, err := c.Table.CheckPlainKey(old); err != nil { // folds reject the row until it has our header
		_, err = c.mergeExact()
		return false, err
	}
	c.New.Bytes, same, err = c.Table.Replace(old, c.New.Bytes, c.wanted.Anys)
	if same {
		c.New.Bytes, c.New.ContentType = old.Value, old.ContentType
	}
	return same, err
}

// mergeExact is merge for a row that takes only the status from c.Old.
func (c *Change) mergeExact() (same bool, err error) {
	wanted, old := c.wanted.At(c.Key), c.Old.At(c.Key)
	if !c.Old.Exists() {
		old = nil
	}
	c.New.Bytes, c.New.ContentType, err = c.Table.WithStatusOf(wanted, old)
	if err != nil || old == nil || c.New.ContentType != old.ContentType {
		return false, err
	}
	// A controller may have put the status at another place in the value.
	ours, _, errOurs := c.Table.WithStatusOf(c.New.At(c.Key), nil)
	theirs, _, errTheirs := c.Table.WithStatusOf(old, nil)
	return errOurs == nil && errTheirs == nil && bytes.Equal(ours, theirs), nil
}

// onlyStatusChanged reports whether now is a later write of the compared row, which differs at most in its status.
func (c *Change) onlyStatusChanged(now *Stored) bool {
	if !c.Old.Exists() || now.Revision <= c.Old.Revision || !c.sameButStatus(now, &c.Old.Value) {
		return false
	}
	keepsMembers := c.Kind != Delete && !c.wanted.Exact
	return keepsMembers || c.Table.SameMembers(now.At(c.Key), c.Old.At(c.Key))
}

func (c *Change) sameButStatus(s *Stored, v *Value) bool {
	return c.keepsStatus && s.Exists() && c.Table.SameButStatus(s.At(c.Key), v.At(c.Key))
}

// takeStatus makes c a change of now, for which onlyStatusChanged is true. After an error c is as it was.
func (p *Plan) takeStatus(c *Change, now *Stored) error {
	next := *c
	next.Old = *now
	if c.Kind != Delete {
		if _, err := p.merge(&next); err != nil {
			return &RowError{Index: c.Row, Source: c.wanted.Source, Key: c.Key, Err: err}
		}
	}
	*c = next
	return nil
}
