package layout

import "regexp"

// The names in a store's directory.
const (
	// JournalFolder holds the replaced values of each commit.
	JournalFolder = "journal"
	// PermitFile allows the store to adopt a changed log.
	PermitFile = "adopt-log.json"
	// OriginFile repeats the log's identity and the cursor, for a store that does not open.
	OriginFile = "origin"
	// DamageFile holds the first damage that was found while the store was open.
	DamageFile = "damage-found"
	// StartingFile counts the latest runs that ended early.
	StartingFile = "starting"
	// BallastFile reserves space for the day on which the disk is full.
	BallastFile = "ballast"
	// SocketFile is where the fold command reaches a running node.
	SocketFile = "fold.sock"
	// ArtifactsFolder holds the artifacts that are on their way to or from a peer.
	ArtifactsFolder = "artifacts"
	// AsideFolder holds the last damaged store. It is inside the directory, since that may be a mount point.
	AsideFolder = "damaged-store"

	// OverlapPrefix and a number name the folder with the store of an overlapping process.
	OverlapPrefix = "overlap-"
	// RemovedFolder is what such a folder is renamed to before its files are removed.
	RemovedFolder = "overlap-removed"
	// OverlapLock guards the choice among the stores.
	OverlapLock = "overlap.lock"
	// InUseLock is locked from the choice of a store until it is closed. Pebble's own lock begins later.
	InUseLock = "in-use.lock"

	// emptyName records a load of a log that was never written.
	emptyName = "empty"
	// consumerName holds the name of the store's last consumer.
	consumerName = "consumer"
)

// Handling is a set of things that happen to a file.
type Handling uint8

const (
	// Marker makes a directory a store. It leaves before all other files and arrives after them, so nobody opens a part of a store.
	Marker Handling = 1 << iota
	// Copied files are added to the export from which an overlapping process starts.
	Copied
	// CopiedIfDamaged files are all that such a process gets from a damaged store.
	CopiedIfDamaged
	// MovedHome files go with a store from its overlap folder to the directory itself. They are also removed with it.
	MovedHome
	// SetAside files go with a damaged store to AsideFolder.
	SetAside

	stays Handling = 0
)

// file is a row of the table. It has a name or a pattern. A file that is copied needs a name.
type file struct {
	name     string
	pattern  *regexp.Regexp
	handling Handling
}

func named(name string, h Handling) file { return file{name: name, handling: h} }

func matching(pattern string, h Handling) file {
	return file{pattern: regexp.MustCompile("^(" + pattern + ")$"), handling: h}
}

// files has everything that a node puts into its directory. Any other file may be the user's, and is left alone.
var files = []file{
	// Pebble's files. An overlapping process gets them from an export.
	matching(`marker\.manifest\..*`, Marker),
	matching(`\d{6,}\.(sst|log|blob)|(MANIFEST|OPTIONS)-\d+|marker\.format-version\..*`, MovedHome|SetAside),
	named("LOCK", stays),

	named(JournalFolder, Copied|MovedHome|SetAside),
	named(emptyName, Copied|MovedHome|SetAside),
	named(PermitFile, Copied|MovedHome|SetAside),
	named(OriginFile, CopiedIfDamaged|MovedHome),
	named(DamageFile, Copied|CopiedIfDamaged|MovedHome|SetAside),
	named(consumerName, MovedHome),
	named(StartingFile, MovedHome),
	named(BallastFile, MovedHome),
	matching(`rows-[ab]\.hash`, MovedHome), // the row file only repeats the rows, so that of a damaged store is removed

	// These belong to the directory or to a process, not to the store.
	named(AsideFolder, stays),
	matching(OverlapPrefix+`\d+`, stays),
	named(RemovedFolder, stays),
	named(OverlapLock, stays),
	named(InUseLock, stays),
	named(SocketFile, stays),

	// Work in progress.
	named(ArtifactsFolder, stays),
	named(OriginFile+".tmp", stays),
	matching(`temporary\.\d+\.dbtmp|\.fold-artifact-.*|fold-repair-\d+\.tmp|\.adopt-log\.json-\d+|\.sock\d+`, stays),
}

// HandlingOf returns what happens to the file or folder with a name. known is false if the table lacks it.
func HandlingOf(name string) (h Handling, known bool) {
	for _, f := range files {
		if f.pattern == nil && f.name == name || f.pattern != nil && f.pattern.MatchString(name) {
			return f.handling, true
		}
	}
	return stays, false
}

// Includes reports whether h happens to the file with a name.
func (h Handling) Includes(name string) bool {
	all, _ := HandlingOf(name)
	return all&h != 0
}

// Names returns the files that are Copied or CopiedIfDamaged, in the order in which to copy them.
func (h Handling) Names() (names []string) {
	for _, f := range files {
		if f.handling&h != 0 {
			names = append(names, f.name)
		}
	}
	return names
}
