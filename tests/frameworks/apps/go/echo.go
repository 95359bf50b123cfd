package main

import (
	"net/http"
	"runtime"

	"github.com/labstack/echo/v4"
	"github.com/labstack/echo/v4/middleware"

	"tenure/idempotency"
	"tenure/tenureecho"
)

func withEcho(once *idempotency.Middleware) http.Handler {
	created := func(c echo.Context) error { return c.JSON(http.StatusCreated, newReceipt(c.Response(), c.Bind)) }
	status := func(c echo.Context) int { return requestedStatus(c.Response(), c.Request()) }
	e := echo.New()
	e.Use(middleware.Recover())
	answers := map[string]echo.HandlerFunc{
		"json":       created,
		"status":     func(c echo.Context) error { return c.JSON(status(c), echo.Map{}) },
		"redirect":   func(c echo.Context) error { return c.Redirect(http.StatusSeeOther, location) },
		"stream":     func(c echo.Context) error { stream(c.Response(), chunks); return nil },
		"large":      func(c echo.Context) error { return c.String(http.StatusOK, large) },
		"slow":       func(c echo.Context) error { awaitGate(c.Request()); return created(c) },
		"empty":      func(c echo.Context) error { return c.NoContent(http.StatusNoContent) },
		"file":       func(c echo.Context) error { return c.File(sample) },
		"compressed": middleware.Gzip()(func(c echo.Context) error { return c.String(http.StatusOK, text) }),
		"error":      func(c echo.Context) error { return echo.NewHTTPError(status(c)) },
		"throw":      func(echo.Context) error { panic("thrown") },
		"broken":     func(c echo.Context) error { stream(c.Response(), chunks[:1]); panic("broken") },
		"twice":      func(c echo.Context) error { created(c); runtime.Gosched(); return c.String(http.StatusOK, "ok") },
		"late":       func(c echo.Context) error { created(c); panic("late") },
		"silent":     func(echo.Context) error { return nil },
	}
	for name, answer := range answers {
		handle := func(c echo.Context) error { recordEffect(c.Request()); return answer(c) }
		e.POST("/bare/"+name, handle)
		e.POST("/once/"+name, handle, tenureecho.Middleware(once))
	}
	return e
}
