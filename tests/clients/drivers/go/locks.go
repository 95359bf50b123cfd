package main

import (
	"context"
	"errors"

	"tenure"
)

func (l *line) lock(ctx context.Context) report {
	options := l.options()
	if l.TimeoutMs != nil {
		options = append(options, tenure.WithWait(l.TimeoutMs.duration()))
	}
	if l.Limit != nil {
		options = append(options, tenure.WithLimit(*l.Limit))
	}
	return lockOutcome(l.program().Lock(ctx, l.Scope, l.Key, func(held context.Context, lock *tenure.Lock) error {
		l.held, l.inAction = lock, held
		_, err := l.await(ctx, report{"keys": []string{l.Key}, "may_have_run": lock.MayHaveRun(), "token": lock.Token(), "slot": lock.Slot()})
		return err
	}, options...))
}

func (l *line) holders(ctx context.Context) report {
	count := 0
	for holder, err := range l.program().Holders(ctx, l.Scope, l.Key) {
		if err != nil {
			return lockOutcome(err)
		}
		seen := report{"seen": nil}
		if holder != nil {
			seen["seen"] = report{"token": holder.Token, "holder": holder.Name}
		}
		l.report(seen)
		if count++; count == l.Count {
			break
		}
	}
	return outcome(nil)
}

func lockOutcome(err error) report {
	r := outcome(err)
	if r["outcome"] == "error" && (errors.Is(err, tenure.ErrAlreadyComplete) || errors.As(err, new(*tenure.RefusedError))) {
		r["outcome"] = "refused"
	}
	return r
}
