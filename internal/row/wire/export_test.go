package wire

func (c *Codec) PlainFields() int { return len(c.plain) }
