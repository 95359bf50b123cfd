package tenuregocron

import "time"

const day = 24 * time.Hour

// earlyMax is how much before its time a timer may fire. It also keeps the start of a period away
// from whole seconds, where the ticks of cron are.
const earlyMax = 500 * time.Millisecond

// WithPeriod tells a [Locker] the interval between its jobs' scheduled runs. After a job has
// finished, its other ticks in that period are skipped. A late run does not make the next period
// skip its run, unless it lasts through that whole period. Periods count from the Unix epoch
// (midnight UTC on 1 January 1970), unless you set [WithOrigin].
func WithPeriod(d time.Duration) Option {
	return func(o *options) { o.period = &d }
}

// WithOrigin sets the time from which the periods of [WithPeriod] count: pass the time of any
// scheduled run. Periods of whole days follow the calendar of that time's location. The origin must
// be the same on all instances.
func WithOrigin(tick time.Time) Option {
	return func(o *options) { o.origin = tick }
}

// periodAt returns the scheduled time of a tick that fires at now, and from when on a tick is the
// next one.
func (o *options) periodAt(now time.Time) (scheduled, end time.Time) {
	period := *o.period
	early := min(period/10, earlyMax)
	start := func(n int64) time.Time {
		if period%day == 0 {
			return o.origin.AddDate(0, 0, int(n*int64(period/day)))
		}
		return o.origin.Add(time.Duration(n) * period)
	}
	// The quotient can be one too small after a change of the clocks.
	n := int64(now.Sub(o.origin)/period) + 1
	for start(n).After(now.Add(early)) {
		n--
	}
	return start(n), start(n + 1).Add(-early)
}
