package kept

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/typedfold/fold/runtime/kv"
)

// This file has the keys of the markers. They are in the roster's bucket, where every release skips them:
//
//	_fold.kept.LOG.TABLE.pSTART.PREFIXES   a Marker or a Pending in JSON
//	_fold.kept.LOG.given-up                Markers.GivenUp in decimal
//
// LOG is the log's creation time. TABLE and PREFIXES are hashes. START is what the prefixes begin with, in hex, so that
// a node reads only the markers that may concern it, even if each tenant has a scope of its own.

const (
	// GivenUpKey follows the MarkerPrefix.
	GivenUpKey = "given-up"
	// startBytes limits START.
	startBytes = 48
)

// MarkerPrefix returns what the keys for a log begin with.
func MarkerPrefix(log int64) string { return fmt.Sprintf("_fold.kept.%d.", log) }

func tableToken(shape string) string { return fmt.Sprintf("%.6x", sha256.Sum256([]byte(shape))) }

// MarkerKey returns the whole key of a marker.
func MarkerKey(log int64, m Marker) string {
	start := CommonPrefix(m.Prefixes)
	prefixes := sha256.Sum256([]byte(strings.Join(m.Prefixes, ",")))
	start = start[:min(len(start), startBytes)]
	return fmt.Sprintf("%s%s.p%x.%.6x", MarkerPrefix(log), tableToken(m.Table), start, prefixes)
}

// MarkerMayConcern reports whether the marker with a key, without its MarkerPrefix, may be of a table and a scope.
func MarkerMayConcern(key string, tables []Table, scope []string) bool {
	tokens := strings.Split(key, ".")
	if len(tokens) != 3 {
		return false
	}
	start, err := hex.DecodeString(strings.TrimPrefix(tokens[1], "p"))
	isOfTable := func(t Table) bool { return tableToken(t.MarkerName()) == tokens[0] }
	return err == nil && slices.ContainsFunc(tables, isOfTable) && len(Overlap(scope, []string{string(start)})) > 0
}

// OrGivenUp returns a filter for keys without their MarkerPrefix, which passes GivenUpKey too.
func OrGivenUp(wanted func(key string) bool) func(string) bool {
	return func(key string) bool { return key == GivenUpKey || wanted(key) }
}

// ParseMarkers returns the markers among some keys and values. pending has those that don't count yet.
func ParseMarkers(records iter.Seq2[string, []byte], log kv.LogInfo) (s Markers, pending []Marker) {
	for key, value := range records {
		if strings.HasSuffix(key, "."+GivenUpKey) {
			s.GivenUp, _ = strconv.ParseUint(string(value), 10, 64) // another value gives nothing up
		} else if m, counts := ParseMarker(value, log); counts {
			s.All = append(s.All, m)
		} else if len(m.Prefixes) > 0 {
			pending = append(pending, m)
		}
	}
	return s, pending
}

// CommonPrefix returns what all of some prefixes begin with.
func CommonPrefix(prefixes []string) string {
	common := prefixes[0]
	for _, prefix := range prefixes {
		for !strings.HasPrefix(prefix, common) {
			common = common[:len(common)-1]
		}
	}
	return common
}
