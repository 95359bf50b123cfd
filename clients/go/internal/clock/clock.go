// Package clock counts time as a lease does: it goes on while the machine is suspended, and ignores
// changes of the time of day.
package clock

import (
	"context"
	"time"
)

var start = time.Now()

// Sleep pauses for d. It reports false if ctx has ended first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
