package dst

import (
	"context"
	"fmt"
	"strings"
	"testing"

	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/repair"
)

// keyOf parses a route's key.
func keyOf(key string) ft.RouteKey {
	tokens := strings.SplitN(key, ".", 3)
	return ft.RouteKey{Tenant: tokens[1], Domain: tokens[2]}
}

// missed lets the fold have the first messages and miss the rest, on a log that drops what is below 6.
func missed(w *world) {
	w.write(seen...)
	w.follow()
	w.write(unseen...)
	w.log.EvictTo(6)
}

func TestFailure_CursorExpired_BucketEvictsCurrentValues(t *testing.T) {
	failing(t, storyNamed(t, "expired at a start, restored"), func(w *world) { w.wantConverged("restore") })
}

func TestFailure_CursorExpired_BucketEvictsCurrentValues_NoSource(t *testing.T) {
	failing(t, &story{limits: evicts, before: missed}, func(w *world) {
		w.wantStop(runtime.ErrRepairRefused, "there is no source of artifacts")
	})
}

func TestFailure_DataWithoutCursor_BucketEvictsCurrentValues(t *testing.T) {
	failing(t, storyNamed(t, "data without a cursor on an evicting log, restored"), func(w *world) { w.wantConverged("restore") })
}

// TestFailure_EveryMessageSuperseded: on a log that evicts, that looks like an expiry. The next export repairs it.
func TestFailure_EveryMessageSuperseded(t *testing.T) {
	failing(t, &story{limits: evicts, before: func(w *world) {
		w.write("n.a", "n.b", "n.c")
		w.follow()
		w.exporter("old", 3, -1)
		w.write("n.c", "n.a", "n.b", "n.c", "n.a", "n.b")
	}}, func(w *world) {
		w.wantStop(runtime.ErrRepairRefused, "is not ahead of the node's cursor 3")
		w.exporter("new", 9, -1)
		w.write("n.a")
		w.wantConverged("restore")
	})
}

// TestFailure_EvictionTurnedOff: earlier evictions are remembered permanently.
func TestFailure_EvictionTurnedOff(t *testing.T) {
	for _, mode := range []runtime.RepairOptions{{}, {Mode: runtime.RepairRelist}} {
		t.Run(mode.Mode.String(), func(t *testing.T) {
			failing(t, &story{limits: evicts, repair: mode, before: func(w *world) {
				w.write("n.old", "n.dead", "n.both")
				w.follow()
				w.log.EvictTo(2)
				w.follow() // sees it
				w.log.SetLimits(kvtest.Limits{})
				w.write("n.both", "-n.dead", "n.new")
				w.exporter("a", 6, -1)
				w.log.PurgeMarkers()
				w.write("n.both", "n.new")
			}}, func(w *world) {
				if _, at := w.onDisk(); !at.SeenEvicting {
					t.Fatalf("the cursor %v forgot", at)
				}
				if mode.Mode == runtime.RepairRelist {
					w.wantStop(runtime.ErrRepairRefused, "evicts current values, or did")
					return
				}
				w.wantConverged("restore")
				if _, at := w.onDisk(); !at.SeenEvicting {
					t.Errorf("the cursor %v forgot", at)
				}
			})
		})
	}
}

// TestFailure_WriteAgedOutBeforeAnyNodeFoldedIt: no node has the write, so every node that needs it stops.
func TestFailure_WriteAgedOutBeforeAnyNodeFoldedIt(t *testing.T) {
	failing(t, &story{limits: evicts, before: func(w *world) {
		w.write(seen...)
		w.follow()
		w.write("n.more")
		w.exporter("ahead", 3, -1)
		w.write("n.gone", "n.both")
		w.log.EvictTo(6)
	}}, func(w *world) {
		w.wantStop(runtime.ErrRepairRefused, "outside the bucket's retention window, which starts at revision 6")
	})
}

func TestFailure_RelistOnABucketThatEvicts(t *testing.T) {
	relist := runtime.RepairOptions{Mode: runtime.RepairRelist}
	failing(t, &story{limits: evicts, repair: relist, before: missed}, func(w *world) {
		w.wantStop(runtime.ErrRepairRefused, "evicts current values")
		if w.log.Calls(kvtest.PointList) != 0 {
			w.t.Error("the bucket was listed")
		}
	})
}

func TestFailure_Restore_NoArtifactAhead(t *testing.T) {
	failing(t, &story{limits: evicts, before: func(w *world) {
		w.write(seen...)
		w.exporter("behind", 3, -1)
		w.follow()
		w.write(unseen...)
		w.log.EvictTo(6)
	}}, func(w *world) { w.wantStop(runtime.ErrRepairRefused, "is not ahead of the node's cursor 3") })
}

func TestFailure_Restore_StaleArtifact(t *testing.T) {
	failing(t, &story{limits: evicts, before: func(w *world) {
		away(w)
		w.write("n.more", "n.last")
		w.log.EvictTo(9)
	}}, func(w *world) { w.wantStop(runtime.ErrRepairRefused, "outside the bucket's retention window") })
}

// TestFailure_Restore_ArtifactGoesStaleMeanwhile: the log is read again after the artifact was fetched.
func TestFailure_Restore_ArtifactGoesStaleMeanwhile(t *testing.T) {
	failing(t, &story{limits: evicts, before: func(w *world) {
		away(w)
		w.log.EvictTo(6)
		w.write("n.more", "n.last")
	}, during: func(w *world) {
		w.log.Inject(kvtest.Fault{At: kvtest.PointList, Do: func(l *kvtest.Log) { l.EvictTo(9) }})
	}}, func(w *world) { w.wantStop(runtime.ErrRepairRefused, "outside the bucket's retention window") })
}

func TestFailure_Restore_ScopeNotCovered(t *testing.T) {
	failing(t, &story{limits: evicts, before: func(w *world) {
		away(w)
		w.artifacts[0].m.Scope = scopeOf("m.")
		w.log.EvictTo(6)
	}}, func(w *world) { w.wantStop(runtime.ErrRepairRefused, "does not cover the node's scope") })
}

// TestFailure_Restore_SourceFails: a failure that may be temporary is retried, under the old cursor.
func TestFailure_Restore_SourceFails(t *testing.T) {
	failing(t, storyNamed(t, "expired at a start, restored"), func(w *world) {
		failures := 0
		w.fetch = func() error {
			if failures++; failures <= 3 {
				return fmt.Errorf("the object store is away")
			}
			return nil
		}
		w.wantConverged("restore")
		if failures != 4 {
			w.t.Errorf("%d tries", failures)
		}
	})
}

// TestFailure_ArtifactInvalid: the artifact is skipped, and without another one the fold stops unchanged.
func TestFailure_ArtifactInvalid(t *testing.T) {
	failing(t, storyNamed(t, "expired at a start, restored"), func(w *world) {
		w.fetch = func() error { return fmt.Errorf("torn: %w", repair.ErrArtifactInvalid) }
		w.wantStop(runtime.ErrRepairRefused, "torn")
		w.fetch = nil
		w.wantConverged("restore")
	})
}

// TestFailure_LogReplaced and TestFailure_LogRewound: the fold stops unchanged, and follows the new log if configured to.
func TestFailure_LogReplaced(t *testing.T) {
	failing(t, &story{anyRevision: true, before: func(w *world) {
		w.write("n.a", "n.b")
		w.follow()
		w.log.Recreate()
		w.write("n.c", "n.d", "n.e", "n.f")
	}}, func(w *world) { stopsThenAdopts(w, runtime.ErrLogReplaced) })
}

func TestFailure_LogRewound(t *testing.T) {
	failing(t, &story{anyRevision: true, before: func(w *world) {
		w.write("n.a", "n.b", "n.c", "n.d")
		w.follow()
		w.log.Rewind(2)
		w.write("n.e")
	}}, func(w *world) { stopsThenAdopts(w, runtime.ErrLogRewound) })
}

func stopsThenAdopts(w *world, match error) {
	w.t.Helper()
	w.wantStop(match, map[error]string{
		runtime.ErrLogReplaced: "the bucket was re-created or restored since the node loaded it",
		runtime.ErrLogRewound:  "as after a power cut of its server or a restore",
	}[match])
	adopts := *w.story
	adopts.repair.AdoptNewLog = true
	w.story = &adopts
	w.wantConverged("adopt")
}

// TestFailure_DeleteMarkerVanished: the fold reports a pending audit until it has run, or for as long as listings may be incomplete.
func TestFailure_DeleteMarkerVanished(t *testing.T) {
	failing(t, storyNamed(t, "a delete marker vanished while it was away, audited"), func(w *world) { w.wantConverged("audit: list") })
	t.Run("unproven", func(t *testing.T) {
		unproven := *storyNamed(t, "a delete marker vanished while it was away, audited")
		unproven.limits, unproven.clearsAudit = evicts, false
		before := unproven.before
		unproven.before = func(w *world) {
			w.write("n.first")
			w.follow()
			w.log.EvictTo(2)
			before(w)
		}
		failing(t, &unproven, func(w *world) {
			face, err := w.start()
			if err != nil {
				w.t.Fatal(err)
			}
			if err := w.f.WaitApplied(hour(w.t), runtime.Seq(w.head())); err != nil {
				w.t.Fatal(err)
			}
			if s := w.f.Status(); !strings.Contains(s.Owed, "markers") {
				w.t.Errorf("pending audit %q", s.Owed)
			}
			waitUntil(w, func() bool { return w.f.Status().Unproven })
			if _, ok, err := w.routes.GetRow(context.Background(), keyOf("route.n.dead")); err != nil || !ok {
				w.t.Errorf("an audit that proves nothing changed the fold: %v %v", ok, err)
			}
			if err := face.stop(); err != nil {
				w.t.Error(err)
			}
		})
	})
}

// TestFailure_ValueAgedOut: aging out does not count as a delete.
func TestFailure_ValueAgedOut(t *testing.T) {
	failing(t, storyNamed(t, "an age-out marker is no delete"), func(w *world) {
		w.wantConverged("")
		rows, _ := w.onDisk()
		if rows["route.n.old"].rev == 0 || rows["route.n.a"].rev != 0 {
			w.t.Errorf("rows %v", rows)
		}
	})
}
