package settle

import (
	"testing"

	"github.com/typedfold/fold/runtime/kv"
)

func TestTheSettledRevisionOfACommit(t *testing.T) {
	for c, want := range map[Commit]uint64{
		{Before: 3, Delivered: 7, Cursor: 9}:                7,
		{Before: 3, Delivered: 9, Cursor: 7}:                7,
		{Before: 3, Cursor: 9}:                              3,
		{Before: 3, Delivered: 7, ReplacedAt: 8, Cursor: 9}: 3,
		{Before: 3, Delivered: 8, ReplacedAt: 8, Cursor: 9}: 8,
	} {
		if got := c.Settled(); got != want {
			t.Errorf("%+v settles at %d, want %d", c, got, want)
		}
	}
}

func TestTheDoubtOfASkip(t *testing.T) {
	const gap, listing = kv.AuditMarkers, kv.AuditListing
	for s, want := range map[Skip]Doubt{
		{ByTTL: true, Mirrors: true, Continues: true, Routine: true}: {},

		{Why: gap, Mirrors: true}:                {Why: gap},
		{Why: gap, Continues: true}:              {Why: gap},
		{Why: gap, Routine: true}:                {Why: gap, Urgent: true},
		{Why: gap, ByTTL: true, Mirrors: true}:   {Why: gap, Urgent: true},
		{Why: gap, ByTTL: true, Continues: true}: {Why: listing, Lost: true},
		{Evicted: true}:                          {Why: listing, Lost: true},
	} {
		if got := s.Doubt(); got != want {
			t.Errorf("%+v gives %+v, want %+v", s, got, want)
		}
	}
}
