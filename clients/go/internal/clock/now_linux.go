package clock

import (
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

// jump is the least difference between the time of day and Go's monotonic clock that is looked into.
const jump = int64(50 * time.Millisecond)

var (
	bootAtStart      = sinceBoot()
	drift, suspended atomic.Int64
)

// Now returns the time since some moment.
//
// Go's monotonic clock stands still during a suspend. CLOCK_BOOTTIME does not, but takes a system
// call, so it is read only after the time of day has jumped.
func Now() time.Duration {
	now := time.Now()
	awake := now.Sub(start)
	ahead := now.UnixNano() - start.UnixNano() - int64(awake)
	if moved := ahead - drift.Load(); moved > jump || moved < -jump {
		suspended.Store(max(suspended.Load(), int64(sinceBoot()-bootAtStart-time.Since(start))))
		drift.Store(ahead)
	}
	return awake + time.Duration(suspended.Load())
}

func sinceBoot() time.Duration {
	const clockBoottime = 7
	var now syscall.Timespec
	syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano())
}
