package artifact

import (
	"errors"
	"os"
	"sync"
)

// syncers is how many files are synced at once while the next one is written.
const syncers = 2

// fileSyncer syncs and closes files on goroutines of its own. end waits for them.
type fileSyncer struct {
	stage *stage
	slots chan struct{}
	wg    sync.WaitGroup

	mu  sync.Mutex
	err error
}

func newFileSyncer(s *stage) *fileSyncer {
	return &fileSyncer{stage: s, slots: make(chan struct{}, syncers)}
}

// add syncs and closes f in the background, waiting for a free slot. It returns the errors so far.
func (y *fileSyncer) add(f *os.File) error {
	y.slots <- struct{}{}
	y.wg.Go(func() {
		defer func() { <-y.slots }()
		if err := errors.Join(y.stage.syncFile(f), f.Close()); err != nil {
			y.mu.Lock()
			defer y.mu.Unlock()
			y.err = errors.Join(y.err, err)
		}
	})
	return y.failed()
}

func (y *fileSyncer) failed() error {
	y.mu.Lock()
	defer y.mu.Unlock()
	return y.err
}

// end waits for all syncs and returns their errors.
func (y *fileSyncer) end() error {
	y.wg.Wait()
	return y.failed()
}
