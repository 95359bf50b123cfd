package tenure

import (
	"context"
	"slices"
	"weak"

	"tenure/internal/adapter"
)

// An enclosure names the leases of the action that a context comes from. Its pointers are weak: if
// each action starts the next call with its own context, the last context reaches all earlier ones.
type enclosure struct {
	leases []weak.Pointer[Lease]
	outer  *enclosure
}

type enclosureKey struct{}

func enclosureOf(ctx context.Context) *enclosure {
	e, _ := adapter.Value(ctx, enclosureKey{}).(*enclosure)
	return e
}

// enclose returns the context for an action under these leases.
func enclose(ctx context.Context, leases ...*Lease) context.Context {
	e := &enclosure{outer: enclosureOf(ctx)}
	for e.outer != nil && !slices.ContainsFunc(e.outer.leases, isInMemory) {
		e.outer = e.outer.outer
	}
	for _, lease := range leases {
		e.leases = append(e.leases, weak.Make(lease))
	}
	return context.WithValue(ctx, enclosureKey{}, e)
}

func isInMemory(lease weak.Pointer[Lease]) bool { return lease.Value() != nil }

// all returns the leases, of any client, of this action and of the actions around it. e may be nil.
func (e *enclosure) all() (leases []*Lease) {
	for ; e != nil; e = e.outer {
		for _, pointer := range e.leases {
			if lease := pointer.Value(); lease != nil {
				leases = append(leases, lease)
			}
		}
	}
	return leases
}

// isInAction reports whether ctx comes from a lease that this client still holds.
func (c *Client) isInAction(ctx context.Context) bool {
	return slices.ContainsFunc(enclosureOf(ctx).all(), func(l *Lease) bool { return l.client == c && l.Err() == nil })
}
