package waitlog

import (
	"testing"
	"time"
)

func TestShortWaitsAddUpUntilTheScopeMakesProgress(t *testing.T) {
	var log Log
	start := time.Now()
	expect := func(second time.Duration, wanted bool) {
		t.Helper()
		if now := start.Add(second * time.Second); log.IsDue("s", false, now, now) != wanted {
			t.Errorf("after %d s, a warning is due: %v", second, !wanted)
		}
	}
	expect(0, false)
	expect(40, false)
	expect(80, true)
	expect(120, false)
	log.NoteProgress("s")
	expect(160, false)
	expect(300, false)
}
