//go:build !linux

package clock

import "time"

// Now returns the time since some moment. Whether it counts a suspend is up to the system.
func Now() time.Duration {
	return time.Since(start)
}
