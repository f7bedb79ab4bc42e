package plan

// findSpared asks Request.Spares about each wanted row. It comes first, since one row can refuse another.
func (c *comparison) findSpared() {
	if c.Spares == nil {
		return
	}
	c.spared = map[int]bool{}
	for i := range c.Rows {
		if c.Spares(i, c.tables[i], &c.stored[i]) {
			c.spared[i] = true
		}
	}
}

// spare leaves a key as it is.
func (c *comparison) spare(change *Change) {
	if c.differs(change.Row, change.Old) {
		c.plan.Spared = append(c.plan.Spared, change.Key)
	} else {
		c.plan.Unchanged++
	}
	c.noteUnchanged(change.Key, &change.Old)
	c.checkStays(change)
}
