// Package adapter has what the adapters for web frameworks share.
package adapter

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
)

type contextKey struct{}

type routeKey struct{}

// Attach returns a request that carries the framework's context c, for [Principal], and the template of
// its route, for [Route].
func Attach(r *http.Request, c any, route string) *http.Request {
	return r.WithContext(context.WithValue(context.WithValue(r.Context(), contextKey{}, c), routeKey{}, route))
}

// Route returns the template of a request's route, if the request has come through an adapter.
func Route(r *http.Request) (template string, ok bool) {
	template, ok = r.Context().Value(routeKey{}).(string)
	return template, ok
}

// Principal turns a function of the framework's context into one of the request. A request that has
// not come through the adapter has no principal.
func Principal[C any](of func(C) string) func(*http.Request) string {
	if of == nil {
		return nil
	}
	return func(r *http.Request) string {
		if c, ok := r.Context().Value(contextKey{}).(C); ok {
			return of(c)
		}
		return ""
	}
}

// Restore returns the request for outer middleware, after the handler. It is inner, with the values
// that the handler has added, but is not cancelled by the end of the lease.
func Restore(outer, inner *http.Request) *http.Request {
	// The server removes the temporary files of its own request's form.
	outer.MultipartForm = inner.MultipartForm
	return inner.WithContext(withValues{outer.Context(), context.WithoutCancel(inner.Context())})
}

type withValues struct {
	context.Context
	values context.Context
}

func (c withValues) Value(key any) any {
	if value := c.values.Value(key); value != nil {
		return value
	}
	return c.Context.Value(key)
}

// IsEncodingError reports whether err is a failure to write a value as JSON.
func IsEncodingError(err error) bool {
	return errors.As(err, new(*json.UnsupportedValueError)) || errors.As(err, new(*json.UnsupportedTypeError)) ||
		errors.As(err, new(*json.MarshalerError))
}

// Discard returns a writer that has the header of w, and drops what is written.
func Discard(w http.ResponseWriter) http.ResponseWriter { return discard{w} }

type discard struct{ http.ResponseWriter }

func (discard) WriteHeader(int)             {}
func (discard) Write(p []byte) (int, error) { return len(p), nil }
func (discard) Flush()                      {}

// ginKey is gin.ContextKey, under which a *gin.Context returns itself.
const ginKey = "_gin-gonic/gin/contextkey"

// Value is ctx.Value, also for a context that comes from a *gin.Context. That type is a context, but by
// default hides the values of its request. Reflection spares all other programs the import of gin.
func Value(ctx context.Context, key any) any {
	if value := ctx.Value(key); value != nil {
		return value
	}
	if gin := reflect.Indirect(reflect.ValueOf(ctx.Value(ginKey))); gin.Kind() == reflect.Struct {
		if field := gin.FieldByName("Request"); field.IsValid() {
			if request, _ := field.Interface().(*http.Request); request != nil {
				return request.Context().Value(key)
			}
		}
	}
	return nil
}
