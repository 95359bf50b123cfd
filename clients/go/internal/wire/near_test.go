package wire

import (
	"testing"
	"time"
)

func TestTheAvoidanceBeginsShortAndDoublesWhileTheNodeKeepsFailing(t *testing.T) {
	for _, test := range []struct {
		cost, works time.Duration
		rests       []time.Duration
	}{
		{0, 0, []time.Duration{1, 2, 4, 8, 16, 30, 30}},
		{3, 0, []time.Duration{6, 12, 24, 30}},
		{1, 11, []time.Duration{2, 2, 2}},
	} {
		a, now := avoidance{}, time.Unix(1, 0)
		for _, rest := range test.rests {
			a.foundAt, now = now, now.Add((test.works+test.cost)*time.Second)
			leftAt := now
			for a.leave(test.cost*time.Second, now); !a.beginSearch(now); {
				now = now.Add(time.Second / 2)
			}
			equal(t, now.Sub(leftAt), rest*time.Second)
		}
	}
}

func TestANodeThatNamesNoLeaderGetsARetryOnlyBeforeItsOwnTimeout(t *testing.T) {
	for _, test := range []struct {
		named     string
		cost      time.Duration
		isRetried bool
	}{
		{"", 2 * time.Second, true},
		{"", 3 * time.Second, false},
		{"new:1", 3 * time.Second, true},
		{"old:1", 2 * time.Second, false},
	} {
		equal(t, visit{leader: "old:1", cost: test.cost}.hasLostLeader(test.named), test.isRetried)
	}
}
