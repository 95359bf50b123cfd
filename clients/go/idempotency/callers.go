package idempotency

import (
	"strings"

	"tenure/internal/adapter"
)

// Some middleware changes what a response means, and shows that through no interface. It is
// recognized on the call stack.

// timeoutHandler is the method behind [net/http.TimeoutHandler].
const timeoutHandler = "net/http.(*timeoutHandler).ServeHTTP"

// adapters are those of the frameworks that render a handler's error after their middleware has returned.
var adapters = map[string]string{
	"labstack/echo/v4": "tenureecho.Middleware", "labstack/echo/v5": "tenureecho5.Middleware", "gin-gonic/gin": "tenuregin.Middleware",
}

// adapterForCaller returns the adapter of the framework of which the caller is a middleware, or "".
// net/http has no way to ask whether a response can still follow.
func adapterForCaller() string {
	for frame := range adapter.Callers() {
		for framework, name := range adapters {
			switch {
			case !strings.Contains(frame.File, framework+"@") && !strings.Contains(frame.File, framework+"/"):
			// Behind echo.WrapHandler, gin.WrapH and gin.WrapF are plain handlers.
			case strings.Contains(frame.Function, ".WrapH"), strings.Contains(frame.Function, ".WrapF"):
				return ""
			default:
				return name
			}
		}
	}
	return ""
}

// isPanicking reports whether the caller runs in a deferred function during a panic.
func isPanicking() bool {
	for frame := range adapter.Callers() {
		if frame.Function == "runtime.gopanic" {
			return true
		}
	}
	return false
}

// isBehindTimeoutHandler reports whether the caller runs on the goroutine of a TimeoutHandler.
func isBehindTimeoutHandler() bool {
	for frame := range adapter.Callers() {
		if strings.HasPrefix(frame.Function, timeoutHandler) {
			return true
		}
	}
	return false
}

// isTimeoutMessage reports whether a TimeoutHandler is writing its own 503, while its handler still
// runs. It passes a handler's 503 on without io.WriteString.
func isTimeoutMessage() bool {
	callee := ""
	for frame := range adapter.Callers() {
		if frame.Function == timeoutHandler {
			return callee == "io.WriteString"
		}
		callee = frame.Function
	}
	return false
}
