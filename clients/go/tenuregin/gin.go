// Package tenuregin is the Idempotency-Key middleware for gin.
package tenuregin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"

	"github.com/gin-gonic/gin"

	"tenure/idempotency"
	"tenure/internal/adapter"
	"tenure/internal/leases"
	"tenure/internal/userid"
)

// errUnanswered abandons the lease.
var errUnanswered = fmt.Errorf("tenuregin: the response is incomplete: %w", context.Canceled)

// Principal adapts a function that returns the authenticated user's ID from gin's context, so that
// you can pass it to [idempotency.New].
func Principal(of func(*gin.Context) string) func(*http.Request) string {
	return adapter.Principal(of)
}

// PrincipalFromKey returns a principal function for [idempotency.New] that reads the user ID which
// your authentication middleware has stored with c.Set(key, id).
//
// The ID may be a string, an integer, a [16]byte UUID, or a whole float64 as in JWT claims. If it
// is missing or has its type's zero value, such as 0, a request that the middleware covers is
// refused, unless you set [idempotency.Options.AllowAnonymous]. Any other value panics, so that the
// handler does not run unprotected.
func PrincipalFromKey(key string) func(*http.Request) string {
	return Principal(func(c *gin.Context) string {
		id, _ := c.Get(key)
		return userid.Principal(key, id)
	})
}

// Middleware adapts an idempotency middleware to gin. By default a 5xx or another response that
// invites a retry is not stored, so the retry can run the handler again. [idempotency.Middleware]
// says which requests are deduplicated.
//
// If a handler adds to [gin.Context.Errors] and writes no body, or aborts without a status, nothing
// is stored: outer middleware may still render the error. A complete 2xx, such as a 204, is stored
// despite an error, subject to the usual limits, such as [idempotency.Options.ResponseLimit] and
// [idempotency.Options.Store]. A success that inner middleware renders after a handler's error is not
// stored, and neither is the response to a retryable error of the client, such as ErrInProgress.
//
// If a handler writes nothing and has no error, an empty 200 is stored 2 s after the request has ended.
// If outer middleware renders a success first, retries get 409 response_not_kept. If it renders an
// error, the retry sees MayHaveRun.
//
// A handler can pass its [gin.Context] wherever Tenure takes a context. That context is cancelled
// on the loss of the lease only if you set the engine's ContextWithFallback.
func Middleware(once *idempotency.Middleware) gin.HandlerFunc {
	return func(c *gin.Context) {
		request, outer := c.Request, c.Writer
		if !once.Covers(request) {
			return
		}
		attached := adapter.Attach(request, c, c.FullPath())
		// ShouldBindBodyWith in outer middleware has consumed the body, and left it here.
		if body, ok := c.Value(gin.BodyBytesKey).([]byte); ok {
			attached.Body = io.NopCloser(bytes.NewReader(body))
		}
		var inner *writer
		var silence *adapter.Silence
		isAnonymous := false
		defer func() {
			if isAnonymous {
				return
			}
			c.Request, c.Writer = adapter.Restore(request, c.Request), outer
			if inner == nil {
				c.Abort()
			} else if inner.size <= 0 && outer.Size() > 0 {
				// A refusal has been sent. Outer middleware must not append its rendering of the error.
				c.Writer = newWriter(request.Context(), adapter.Discard(outer), outer, outer.Size())
			} else if inner.Written() {
				outer.WriteHeaderNow()
			} else if silence != nil {
				c.Writer = watched{outer, silence}
			}
		}()
		once.Serve(outer, attached, func(w http.ResponseWriter, r *http.Request) error {
			if isAnonymous = idempotency.LeaseFrom(r.Context()) == nil; isAnonymous {
				return nil
			}
			inner = newWriter(r.Context(), w, outer, unwritten)
			c.Request, c.Writer = r, inner
			earlier := len(c.Errors)
			isRendered := false
			inner.onStatus = func(status int) {
				isRendered = status/100 == 2 && len(c.Errors) > earlier && !isInHandler(c)
			}
			c.Next()
			inner.onStatus = nil
			if inner.status != 0 && !inner.Written() {
				w.WriteHeader(inner.status)
			}
			if inner.watchesClient && inner.wanted.Err() != nil {
				return errUnanswered
			}
			if isRendered {
				return adapter.ErrRendered
			}
			err := failure(c, inner, c.Errors[min(earlier, len(c.Errors)):])
			if err == nil && inner.status == 0 && !inner.Written() {
				silence = new(adapter.Silence)
				return silence
			}
			return err
		})
	}
}

// isInHandler reports whether the innermost handler that gin has reached is running. A handler that adds
// an error and then responds has only logged it.
func isInHandler(c *gin.Context) bool {
	name, names := c.HandlerName(), c.HandlerNames()
	// No method tells how far the chain has come.
	if index := reflect.ValueOf(c).Elem().FieldByName("index"); index.CanInt() && index.Int() < int64(len(names)) {
		name = names[index.Int()]
	}
	// A method value is named after its receiver's static type, which may be an interface.
	if method, ok := strings.CutSuffix(name, "-fm"); ok {
		name = method[strings.LastIndex(method, "."):]
	}
	for frame := range adapter.Callers() {
		if strings.HasSuffix(frame.Function, name) {
			return true
		}
	}
	return false
}

// failure returns nil if what the handlers have written is their whole response.
func failure(c *gin.Context, w *writer, added []*gin.Error) (err error) {
	for _, one := range added {
		err = errors.Join(err, one)
	}
	// gin aborts when a renderer fails halfway.
	isBroken := c.IsAborted() && w.Status() < 400
	switch {
	case err != nil && (w.size <= 0 || isBroken || w.Status() >= 500 || w.Status() >= 400 && leases.IsRetryable(err)):
		return err
	// Without a route, gin has set the status and writes the body later.
	case w.status == 0 && (c.IsAborted() || w.Status() != http.StatusOK):
		return errUnanswered
	}
	return nil
}
