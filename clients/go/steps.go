package tenure

import (
	"fmt"
	"slices"
)

// A step is what a lease remembers of the transactions under one step name. Without isTaken and
// blocker, none of them has had an effect.
type step struct {
	name    string
	isTaken bool  // one is running or has committed
	blocker error // why the record must not be completed
	failure error // as blocker, for a receipt that has failed without an effect
}

func (s step) mayHaveReceipt() bool { return s.isTaken || s.blocker != nil }

var errStillRunning = fmt.Errorf("%w: a transaction is still running", ErrReceipt)

// ReceiptErr returns the error of a [Transaction] that prevents the record from being completed,
// such as a missing table or a commit whose outcome is unknown, or nil. A successful retry of the
// same step clears it. It is also not nil while a transaction is running.
func (l *Lease) ReceiptErr() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.blocker()
}

// blocker needs the lock.
func (l *Lease) blocker() error {
	for _, s := range l.steps {
		if s.blocker != nil {
			return s.blocker
		}
	}
	for _, s := range l.steps {
		if s.failure != nil {
			return s.failure
		}
	}
	return nil
}

// beginStep marks a step as running, and returns its state before that.
func (l *Lease) beginStep(name string) (step, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := step{name: name}
	if i := slices.IndexFunc(l.steps, before.hasSameName); i >= 0 {
		before = l.steps[i]
	}
	switch {
	case l.hasEnded || l.isSealed:
		return before, invalid("lease", "its action has ended")
	case before.isTaken:
		return before, invalid("step", "%q is already used under this lease: name a further transaction with WithStep", name)
	}
	l.steps = append(slices.DeleteFunc(l.steps, before.hasSameName), step{name: name, isTaken: true, blocker: errStillRunning})
	return before, nil
}

// refusedStep is no valid name, so no later transaction clears its failure.
const refusedStep = "\x00"

// refuseStep keeps an action that ignores an invalid transaction from being completed without its writes.
func (l *Lease) refuseStep(err error) error {
	l.mu.Lock()
	isRunning := !l.hasEnded && !l.isSealed
	l.mu.Unlock()
	if isRunning {
		l.endStep(step{name: refusedStep, failure: err})
	}
	return err
}

func (l *Lease) endStep(s step) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.steps = slices.DeleteFunc(l.steps, s.hasSameName)
	if s.mayHaveReceipt() || s.failure != nil {
		l.steps = append(l.steps, s)
	}
}

func (s step) hasSameName(other step) bool { return s.name == other.name }

// seal refuses further transactions. If the record must not be completed, it ends the lease and
// returns why.
func (l *Lease) seal() error {
	l.mu.Lock()
	l.isSealed = true
	l.liftHoldLimit()
	err := l.blocker()
	l.mu.Unlock()
	if err != nil {
		l.End(errCutOff)
	}
	return err
}
