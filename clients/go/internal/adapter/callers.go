package adapter

import (
	"iter"
	"runtime"
)

// maxCallers is deeper than any usual chain of middleware.
const maxCallers = 128

// Callers returns the call stack, the innermost frame first.
func Callers() iter.Seq[runtime.Frame] {
	counters := make([]uintptr, maxCallers)
	frames := runtime.CallersFrames(counters[:runtime.Callers(2, counters)])
	return func(yield func(runtime.Frame) bool) {
		for {
			if frame, more := frames.Next(); !yield(frame) || !more {
				return
			}
		}
	}
}
