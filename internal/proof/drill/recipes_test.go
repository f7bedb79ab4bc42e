//go:build unix

package drill

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/recipes/v1/recipesv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

// TestRecipes runs the manual's recipes that rewrite a bucket, beside a working service.
// A precaution is followed, and a loss accepted, only if the page names it before the command.
func TestRecipes(t *testing.T) {
	testkit.Long(t)
	t.Parallel()

	t.Run("restore a bucket", restoreABucket)
	t.Run("refill from a backup", refillFromABackup)
	t.Run("remove a max age", removeAMaxAge)
	t.Run("move to a new bucket", moveToANewBucket)
	t.Run("re-create a mirror", recreateAMirror)
	t.Run("change a key pattern", changeAKeyPattern)
}

// step is a shell block of a guide, with the text of its section that precedes it.
type step struct{ before, commands string }

func (st step) says(phrase string) bool { return strings.Contains(st.before, phrase) }

// step returns shell block i under a heading.
func (s *service) step(file, heading string, i int) step {
	s.Helper()
	text := s.sectionOf(file, heading)
	blocks := shellBlock.FindAllStringSubmatchIndex(text, -1)
	if i >= len(blocks) {
		s.Fatalf("%q has %d shell blocks, want at least %d", heading, len(blocks), i+1)
	}
	return step{before: text[:blocks[i][0]], commands: text[blocks[i][2]:blocks[i][3]]}
}

// run runs a step while the writer works, and compares the nodes' rows afterwards.
func (s *service) run(st step) string {
	s.Helper()
	const attempts = 20

	out, err := s.shell.try(st.commands)
	mayRepeat := st.says("keys that changed during the run, run it again")
	for i := 1; i < attempts && mayRepeat && err != nil && strings.Contains(out, "changed during the run"); i++ {
		out, err = s.shell.try(st.commands)
	}
	testkit.Must(s, err)

	s.awaitWrites()
	for r := range s.running {
		testkit.Must(s, s.compare(r, nil))
	}
	return out
}

// backUp runs a step that writes a backup to a folder of $BACKUP. The backup must have the expiring route, so if that
// expires first, backUp starts again with a longer TTL.
func (s *service) backUp(st step, folder string) {
	s.Helper()
	for ttl := shortTTL; ttl < slack; ttl *= 2 {
		s.putExpiring(ttl)
		testkit.Must(s, s.disk.Sync(s.ctx()))
		s.run(st)

		if _, err := s.bucket.Get(s.ctx(), s.key(expiredHost)); !errors.Is(err, kv.ErrKeyNotFound) {
			testkit.Must(s, err)
			return
		}
		testkit.Must(s, os.RemoveAll(filepath.Join(s.shared, folder)))
	}
	s.Fatal("the route expired during every backup, want a backup that has it")
}

func restoreABucket(t *testing.T) {
	const backup, remedy = "Back up and restore a bucket", "The separate steps"
	s := runningService(t)
	s.backUp(s.step("backups.md", backup, 0), "bucket")
	s.endRows()

	// No recipe could recover a write that has reached no node.
	s.withoutWrites(func() {
		s.shell.sh("fold wait --bucket edge --timeout 2m")
		s.loseBucket()
	})

	restore := s.step("backups.md", backup, 1)
	if restore.says("Shut down the [nodes that would load the restored bucket by themselves]") {
		s.memory.stop()
	}
	s.run(restore)
	s.awaitNotice()
	s.contains(restore.before, "stop applying updates")

	s.run(s.step("lost-bucket.md", remedy, 0))
	s.run(s.step("lost-bucket.md", remedy, 1))
	s.startNodes() // the recipe's last step; before the permit, the node in memory would wait
	s.contains(s.run(s.step("lost-bucket.md", remedy, 3)), "2 applied")
	s.finish()
}

func refillFromABackup(t *testing.T) {
	s := runningService(t)
	var saved rows
	s.withoutWrites(func() {
		s.backUp(s.step("backups.md", "Back up a fold", 0), "fold")
		saved = s.record.newest()
	})
	s.endRows()

	// The node's disk is lost with the bucket.
	refill := s.step("lost-bucket.md", "Refill a bucket from a fold's backup", 0)
	s.withoutWrites(func() {
		s.disk.stop()
		testkit.Must(s, os.RemoveAll(s.store))
		s.loseBucket()

		if refill.says("The changes since the backup are lost") && refill.says("deleted or revoked") {
			for key := range s.record.newest() {
				s.record.set(key, saved[key])
			}
		}
	})

	if refill.says("Stop the nodes in memory") {
		s.memory.stop()
	}
	s.shell.sh("fold bucket create edge " + bucketSettings)
	s.awaitWrites()
	s.awaitNotice()
	s.run(refill)
	s.startNodes()
	s.finish()
}

func removeAMaxAge(t *testing.T) {
	const heading = "Removing or raising a limit"
	site := newSite(t)
	s := newService(site, site.srv, "--max-age 1h")
	s.startNodes()

	s.putNote()
	s.ageOut()

	s.fill()
	s.putExpiring(shortTTL)
	s.endRows()
	s.run(s.step("repair.md", heading, 0))
	s.finish()

	// A new node has every row, so the older ones start afresh, one at a time.
	section := s.sectionOf("repair.md", heading)
	s.contains(section, "give each older node [an empty directory]", "restart those in memory")
	s.resumeWriter()
	s.disk.stop()
	testkit.Must(s, os.RemoveAll(s.store))
	s.startNodes()
	s.memory.stop()
	s.startNodes()
	s.finish()

	if info, err := s.bucket.Info(s.ctx()); err != nil || info.Retention.MaxAge != 0 {
		t.Errorf("got the max age %v and the error %v, want neither", info.Retention.MaxAge, err)
	}
}

func moveToANewBucket(t *testing.T) {
	const heading = "Move the rows to a new bucket"
	s := runningService(t)
	s.putExpiring(shortTTL)
	s.endRows()

	move := s.step("lost-bucket.md", heading, 0)
	if move.says("Stop the writers") {
		s.pauseWriter()
	}
	if move.says("`live` at the bucket's last revision") {
		testkit.Must(s, s.disk.Sync(s.ctx()))
	}
	if move.says("the bucket's earlier settings") {
		move.commands = strings.Replace(move.commands, "--max-bytes 4MB", bucketSettings, 1)
	}

	s.run(move)
	s.awaitNotice()
	s.startNodes()
	s.contains(s.run(s.step("lost-bucket.md", heading, 1)), "2 applied")
	s.finish()
}

func changeAKeyPattern(t *testing.T) {
	const file, heading, evicted = "schema-changes.md", "Changing a key pattern", "Moving evicted rows"
	s := runningService(t)
	s.putExpiring(shortTTL)
	s.endRows()

	// A purge leaves no marker, like an eviction.
	note := s.putNote()
	testkit.Must(s, s.stream(s.srv).Purge(s.ctx(), jetstream.WithPurgeSubject("$KV.edge."+note)))

	copyRows := s.step(file, heading, 0)
	if copyRows.says("Pause the writers") {
		s.pauseWriter()
	}

	// Among the routes, the command must bring back no ended row. Among the notes, it has one to restore.
	writeBack := s.step(file, evicted, 0)
	s.run(writeBack)
	writeBack.commands = strings.Replace(writeBack.commands, " route. ", " note. ", 1)
	s.contains(s.run(writeBack), "Wrote 1 ")

	old := s.record.newest()
	delete(old, note)
	for key, token := range old {
		host := testkit.Value(recipesv1fold.ParseRouteKey(key)).Host
		s.record.set(recipesv1fold.RouteV2Key{Tenant: "acme", Host: host}.String(), token)
	}
	s.run(copyRows)
	s.run(s.step(file, heading, 1))
	s.agree()
	s.run(s.step(file, evicted, 1))

	s.withoutWrites(func() { s.switched = true })
	s.resumeWriter()
	for key := range old {
		s.record.set(key, absent)
	}
	s.run(s.step(file, heading, 2))
	s.run(s.step(file, heading, 3))
	s.finish()
}

func recreateAMirror(t *testing.T) {
	const heading = "Re-create a mirror"
	l := newHub(t)
	link := newLink(t, l.varz().LeafNode.Port)
	leaf := l.addLeaf("eu", link.port, "compression: off") // or all rows would arrive at once, in one block
	s := newService(l.site, leaf, "")
	l.mirror(leaf)
	s.startNodes()
	s.fill()
	s.putExpiring(shortTTL)
	s.endRows()

	// The hub removes a delete marker, as a compaction does. The site can't, so its page must lead to this recipe.
	s.shell.sh("fold wait --bucket edge --timeout 2m")
	marker := "$KV.edge." + s.key(churnedHost(0))
	testkit.Must(s, s.stream(s.srv).Purge(s.ctx(), jetstream.WithPurgeSubject(marker)))
	mirror := s.stream(leaf)
	_, err := mirror.GetLastMsgForSubject(s.ctx(), marker)
	testkit.Must(s, err)
	s.contains(s.shell.sh("! fold bucket compact edge --yes"), "one replica")
	s.contains(s.sectionOf("sites.md", "Deleted rows at a site"), "(#re-create-a-mirror)")

	recreate := s.step("sites.md", heading, 0)
	s.contains(recreate.before, "stop applying updates", "`fold.StrictReadiness` are unready")
	looked := s.holdNextCopy(link)
	s.run(recreate)
	s.await("the node in memory refuses a mirror that has only some rows", slack, func() bool {
		return looked.Load() || s.Failed()
	})

	s.await("the node with a disk stops following", 0, s.disk.hasStopped)
	s.run(s.step("sites.md", heading, 1))
	s.finish()
	s.contains(s.shell.sh("fold wait --bucket edge --timeout 2m"), "2 applied")

	if _, err := mirror.GetLastMsgForSubject(s.ctx(), marker); !errors.Is(err, jetstream.ErrMsgNotFound) {
		t.Errorf("reading the removed marker from the new mirror: got the error %v, want that it is not found", err)
	}
}

// stream returns the bucket's stream on a server.
func (s *service) stream(srv *natstest.Server) jetstream.Stream {
	nc, err := srv.Connect()
	testkit.Must(s, err)
	s.Cleanup(nc.Close)

	stream, err := testkit.Value(jetstream.New(nc)).Stream(s.ctx(), "KV_edge")
	testkit.Must(s, err)
	return stream
}

// holdNextCopy stalls the link when a new mirror has half of the rows, until the node in memory has looked at that
// mirror and refused it. The result becomes true then.
func (s *service) holdNextCopy(l *link) *atomic.Bool {
	const half = quietRows * 1000 / 2 // bytes
	ctx := testkit.Within(s, 2*slack)
	mirror := s.stream(s.local)
	created := mirror.CachedInfo().Created

	// The node can ask nothing until the mirror has rows, so it does not stop for an empty one.
	release := s.memory.relay.HoldUploads()
	s.Cleanup(release)

	var looked atomic.Bool
	hasLooked := func() bool {
		info, err := mirror.Info(ctx)
		isPartial := err == nil && info.State.Msgs > quietRows/10 && info.State.Msgs < quietRows
		if isPartial {
			release()
			looked.Store(s.memory.hasStopped())
		}
		return looked.Load() || s.Failed()
	}

	copied := 0
	l.intercept(func(bytes int) {
		if copied >= half {
			return
		}
		if info, err := mirror.Info(ctx); err == nil && !info.Created.Equal(created) {
			copied += bytes
		}
		if copied >= half {
			_ = testkit.Poll(ctx, hasLooked) // the caller reports a timeout
		}
	})
	return &looked
}

// link is a TCP proxy between a leaf node and the hub. Unlike natstest.Relay, it can stop a download at a given byte.
type link struct {
	port int

	mu     sync.Mutex
	before func(bytes int)
}

func newLink(t *testing.T, hubPort int) *link {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Must(t, err)
	t.Cleanup(func() { _ = listener.Close() })

	l := &link{port: listener.Addr().(*net.TCPAddr).Port, before: func(int) {}}
	go func() {
		for {
			leaf, err := listener.Accept()
			if err != nil {
				return
			}
			go l.forward(leaf, hubPort)
		}
	}()
	return l
}

// intercept makes the link call f before it passes on each chunk from the hub.
func (l *link) intercept(f func(bytes int)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.before = f
}

func (l *link) forward(leaf net.Conn, hubPort int) {
	defer leaf.Close()
	hub, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", hubPort))
	if err != nil {
		return
	}
	go func() {
		defer hub.Close()
		_, _ = io.Copy(hub, leaf)
	}()

	chunk := make([]byte, 4096)
	for {
		n, err := hub.Read(chunk)
		if err != nil {
			return
		}

		l.mu.Lock()
		l.before(n)
		l.mu.Unlock()

		if _, err := leaf.Write(chunk[:n]); err != nil {
			return
		}
	}
}
