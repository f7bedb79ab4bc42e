package follower

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestThePausesAfterAuditsAndListingsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &Follower{}
		f.log.latest.Store(&reading{})
		for _, c := range []struct{ took, audit, listing time.Duration }{
			{30 * time.Second, 25 * time.Minute, 150 * time.Second},
			{time.Hour, 6 * time.Hour, 5 * time.Minute},
		} {
			f.audits.ended, f.audits.worked = time.Now(), c.took
			if audit, listing := f.auditPause(), f.listingPause(c.took); audit != c.audit || listing != c.listing {
				t.Errorf("%+v: an audit waits for %v, and a listing for %v", c, audit, listing)
			}
		}
	})
}
