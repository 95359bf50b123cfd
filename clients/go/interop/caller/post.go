// Package caller is an example of how to call an idempotent API.
package caller

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"time"
)

// ErrUnknown means that the request may have had its effect. Retry it later with the same key.
var ErrUnknown = errors.New("outcome unknown")

var client = &http.Client{Timeout: 30 * time.Second}

// Post sends JSON until the response is final. It retries for two minutes, which outlasts the lease
// of a worker that has died.
func Post(ctx context.Context, url, key string, order []byte) (status int, body []byte, err error) {
	deadline := time.Now().Add(2 * time.Minute)
	for {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(order))
		if err != nil {
			return 0, nil, err
		}
		request.Header.Set("Idempotency-Key", key)
		request.Header.Set("Content-Type", "application/json")

		after := ""
		response, err := client.Do(request)
		if err == nil {
			after = response.Header.Get("Retry-After")
			body, err = io.ReadAll(response.Body)
			_ = response.Body.Close()
		}
		if err == nil && isFinal(response.StatusCode, after) {
			return response.StatusCode, body, nil
		}

		pause := 5 * time.Second
		if seconds, _ := strconv.Atoi(after); seconds > 0 {
			pause = time.Duration(seconds) * time.Second
		}
		if time.Now().Add(pause).After(deadline) {
			return 0, nil, errors.Join(ErrUnknown, err)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return 0, nil, errors.Join(ErrUnknown, ctx.Err())
		}
	}
}

func isFinal(status int, retryAfter string) bool {
	switch status {
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests:
		return false
	}
	return status < 400 || status < 500 && retryAfter == ""
}
