// Package tenureecho5 is the Idempotency-Key middleware for echo v5.
package tenureecho5

import (
	"context"
	"errors"
	"net/http"

	"github.com/labstack/echo/v5"

	"tenure/idempotency"
	"tenure/internal/adapter"
	"tenure/internal/leases"
	"tenure/internal/userid"
)

// Principal adapts a function that returns the authenticated user's ID from echo's context, so that
// you can pass it to [idempotency.New].
func Principal(of func(*echo.Context) string) func(*http.Request) string {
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
	return Principal(func(c *echo.Context) string { return userid.Principal(key, c.Get(key)) })
}

// Middleware adapts an idempotency middleware to echo. By default a 5xx or another response that
// invites a retry is not stored, so the retry can run the handler again. [idempotency.Middleware]
// says which requests are deduplicated.
//
// If a handler returns an error with a 4xx status, the adapter renders it, and
// [idempotency.Options.Store] decides whether it is stored. Any other error is not stored, and echo
// renders it later. Outer middleware receives the error in both cases. An error that wraps a retryable
// error of the client, such as ErrInProgress, or that is rendered as a success, is never stored.
//
// If a handler writes nothing and returns nil, an empty 200 is stored 2 s after the request has ended.
// If outer middleware renders a success first, retries get 409 response_not_kept. If it renders an
// error, the retry sees MayHaveRun.
func Middleware(once *idempotency.Middleware) echo.MiddlewareFunc {
	return func(next echo.HandlerFunc) echo.HandlerFunc {
		return func(c *echo.Context) (err error) {
			request, writer := c.Request(), c.Response()
			if !once.Covers(request) {
				return next(c)
			}
			defer func() { c.SetRequest(adapter.Restore(request, c.Request())) }()
			// The writer may be that of outer middleware, which does not tell what it has sent.
			outer, isErrorPending := echo.NewResponse(writer, c.Logger()), false
			isAnonymous := false
			once.Serve(outer, adapter.Attach(request, c, c.Path()), func(w http.ResponseWriter, r *http.Request) error {
				if isAnonymous = idempotency.LeaseFrom(r.Context()) == nil; isAnonymous {
					return nil
				}
				inner := echo.NewResponse(w, c.Logger())
				inner.Status = http.StatusOK
				c.SetRequest(r)
				c.SetResponse(inner)
				if err = next(c); err != nil {
					isErrorPending = !inner.Committed
					return render(c, inner, err)
				}
				if !inner.Committed {
					return watch(outer)
				}
				return nil
			})
			switch {
			case isAnonymous:
				return next(c)
			case outer.Committed && isErrorPending:
				// echo calls its error handler again, and not every one looks at Committed.
				sent := echo.NewResponse(adapter.Discard(outer), c.Logger())
				sent.Status, sent.Size, sent.Committed = outer.Status, outer.Size, true
				c.SetResponse(sent)
			case outer.Committed:
				c.SetResponse(writer)
			}
			return err
		}
	}
}

// watch reports what outer middleware renders after a silent handler.
func watch(response *echo.Response) *adapter.Silence {
	// Outer middleware may put its own writer back.
	if root, err := echo.UnwrapResponse(response.ResponseWriter); err == nil {
		response = root
	}
	silence := new(adapter.Silence)
	response.Before(func() { silence.Render(response.Status) })
	return silence
}

// render writes an error that is an answer, and returns any other.
func render(c *echo.Context, response *echo.Response, err error) error {
	var answer echo.HTTPStatusCoder
	if errors.As(err, &answer) && !response.Committed {
		if answer.StatusCode() == http.StatusGatewayTimeout {
			return errors.Join(err, context.DeadlineExceeded)
		}
		if answer.StatusCode()/100 == 4 {
			c.Echo().HTTPErrorHandler(c, err)
			if response.Committed && response.Status/100 == 2 {
				return errors.Join(err, adapter.ErrRendered)
			}
		}
	}
	if response.Committed && response.Status/100 == 4 && !leases.IsRetryable(err) {
		return nil
	}
	// The handler had come as far as its answer, and that could not be encoded.
	if adapter.IsEncodingError(err) {
		return errors.Join(err, context.Canceled)
	}
	return err
}
