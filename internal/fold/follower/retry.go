package follower

import "errors"

// retryRejected calls Config.RetryRejected, and reports its end to the loop. If the watch ends first, the next one calls it again.
func (f *Follower) retryRejected() {
	retry, watch := f.retry, f.watch
	if watch == nil {
		return
	}
	f.wg.Go(func() {
		err := retry(f.ctx, injector{f: f, sweep: watch, retry: true})
		if errors.Is(err, errWatchGone) || f.ctx.Err() != nil {
			return
		}
		if err != nil {
			f.cfg.Logger.Warn("fold: the rejected values could not be tried again", "err", err)
		}
		f.post(event{retried: true})
	})
}
