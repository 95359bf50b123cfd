package tenuregocron

import (
	"context"
	"reflect"
)

// Interrupted marks the current run of a job as unfinished. Call it from a job that stops early.
// The run is then not recorded as complete. The next run sees MayHaveRun if it starts within one
// day plus two gaps of this run's start, or one day plus two periods with [WithPeriod]. The gap is
// the minimum time between starts that you pass to [NewLocker]. Without this call or [Locker.Task],
// a run that stops early can be recorded as complete.
func (l *Locker) Interrupted(job string) {
	if lease := l.Lease(job); lease != nil {
		l.finished.Store(lease, false)
	}
}

// isShutDown reports whether a job's context has ended because its scheduler's has, or the one of
// [gocron.WithContext]. gocron also cancels the job's own context at an Update and after a last run, with
// the same error. Only the parent shows the difference, and package context has no accessor for it.
// Without a parent that can end, any cancellation counts.
func isShutDown(job context.Context) bool {
	if child := reflect.Indirect(reflect.ValueOf(job)); job.Err() != nil && child.Kind() == reflect.Struct {
		if field := child.FieldByName("Context"); field.IsValid() && field.CanInterface() {
			if parent, ok := field.Interface().(context.Context); ok && parent.Done() != nil {
				return parent.Err() != nil
			}
		}
	}
	return job.Err() != nil
}
