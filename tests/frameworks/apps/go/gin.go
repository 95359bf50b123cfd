package main

import (
	"errors"
	"io"
	"net/http"
	"runtime"

	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5/middleware"

	"tenure/idempotency"
	"tenure/tenuregin"
)

func withGin(once *idempotency.Middleware) http.Handler {
	created := func(c *gin.Context) { c.JSON(http.StatusCreated, newReceipt(c.Writer, c.ShouldBindJSON)) }
	gin.SetMode(gin.ReleaseMode)
	router := gin.New()
	router.Use(gin.Recovery())
	answers := map[string]gin.HandlerFunc{
		"json":       created,
		"status":     func(c *gin.Context) { c.JSON(requestedStatus(c.Writer, c.Request), gin.H{}) },
		"redirect":   func(c *gin.Context) { c.Redirect(http.StatusSeeOther, location) },
		"stream":     func(c *gin.Context) { streamRows(c) },
		"large":      func(c *gin.Context) { c.String(http.StatusOK, large) },
		"slow":       func(c *gin.Context) { awaitGate(c.Request); created(c) },
		"empty":      func(c *gin.Context) { c.Status(http.StatusNoContent) },
		"file":       func(c *gin.Context) { c.File(sample) },
		"compressed": gin.WrapH(middleware.Compress(5)(http.HandlerFunc(sendText))),
		"error":      func(c *gin.Context) { c.Error(errors.New("failed")).SetMeta(requestedStatus(c.Writer, c.Request)) },
		"throw":      func(*gin.Context) { panic("thrown") },
		"broken":     func(c *gin.Context) { stream(c.Writer, chunks[:1]); panic("broken") },
		"twice":      func(c *gin.Context) { created(c); runtime.Gosched(); c.String(http.StatusOK, "ok") },
		"late":       func(c *gin.Context) { created(c); panic("late") },
		"silent":     func(*gin.Context) {},
	}
	for name, answer := range answers {
		handle := func(c *gin.Context) { recordEffect(c.Request); answer(c) }
		router.POST("/bare/"+name, renderErrors, handle)
		router.POST("/once/"+name, tenuregin.Middleware(once), renderErrors, handle)
	}
	return router
}

func renderErrors(c *gin.Context) {
	c.Next()
	if last := c.Errors.Last(); last != nil {
		c.JSON(last.Meta.(int), gin.H{"error": last.Error()})
	}
}

// streamRows uses gin's Stream, which stops when it sees its client leave.
func streamRows(c *gin.Context) {
	left := chunks
	c.Stream(func(w io.Writer) bool {
		io.WriteString(w, left[0])
		left = left[1:]
		return len(left) > 0
	})
}
