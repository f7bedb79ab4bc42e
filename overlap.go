package fold

// Overlap lets a process start while another has the directory open, for a restart without a gap. The new process copies the
// rows and the journal of the running one, which needs neither NATS nor this option there. Both then follow the bucket and run
// their hooks. Stop the old one once Open has returned; its store is then removed.
//
// If the running process gives no copy for 30 s, Open returns store.ErrLocked.
func Overlap() Option { return func(c *Config) { c.overlap = true } }
