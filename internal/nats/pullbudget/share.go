package pullbudget

// Share returns a fair number of bytes for a request that the caller must send itself, because it cannot carry max_bytes.
// Such a request is not counted in the budget.
func (p *Puller) Share() int {
	p.b.mu.Lock()
	defer p.b.mu.Unlock()
	return bulkBytes / 2 / (p.b.pullers + 3)
}
