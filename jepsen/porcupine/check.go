package main

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

type state struct {
	record record
	// The number of responses so far.
	responses int
	// Cluster time has reached this value.
	clock int64
}

// model returns the model of a key whose responses have these cluster times, in ascending order.
//
// Cluster time never goes back, so the responses are in that order. A command with an unknown outcome
// takes effect between two of them, or after the last one, which stands for never.
//
// It sets explained to the largest number of responses that any order has explained.
func model(times []int64, explained *int) porcupine.Model {
	seed := maphash.MakeSeed()
	rules := porcupine.NondeterministicModel{
		Init: func() []any { return []any{state{}} },
		Step: func(before, input, _ any) (after []any) {
			s, c := before.(state), input.(call)
			switch {
			case s.responses == len(times):
				return []any{s}
			case c.response == nil:
				for _, m := range s.record.at(span{s.clock, times[s.responses]}) {
					if m.apply(c.name, c.request) != "" {
						after = append(after, state{m.record, s.responses, m.now.first})
					}
				}
			case c.response.At.NowMs == times[s.responses]:
				for _, m := range s.record.at(exactly(c.response.At.NowMs)) {
					if record, ok := m.explain(c); ok {
						after = append(after, state{record, s.responses + 1, m.now.first})
						*explained = max(*explained, s.responses+1)
					}
				}
			}
			return after
		},
		Hash: func(s any) uint64 { return maphash.Comparable(seed, s.(state)) },
	}
	return rules.ToModel()
}

// checkKey also returns the cluster time of the first impossible response, if there is one.
func checkKey(calls []call, limit time.Duration) (porcupine.CheckResult, int64) {
	// Porcupine takes 0 for no limit.
	if limit <= 0 {
		return porcupine.Unknown, 0
	}
	var operations []porcupine.Operation
	var times []int64
	for _, c := range calls {
		operation := porcupine.Operation{Input: c, Call: c.started, Return: math.MaxInt64}
		if c.response != nil {
			operation.Return = c.ended
			times = append(times, c.response.At.NowMs)
		}
		operations = append(operations, operation)
	}
	slices.Sort(times)
	var explained int
	result := porcupine.CheckOperationsTimeout(model(times, &explained), operations, limit)
	if result != porcupine.Illegal {
		return result, 0
	}
	return result, times[explained]
}

type findings struct {
	keys, decided int
	violations    []string
}

// check omits keys without a response, which prove nothing.
func check(h history, limit time.Duration) findings {
	deadline := time.Now().Add(limit)
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(h)), func(key string) bool {
		return !slices.ContainsFunc(h[key], func(c call) bool { return c.response != nil })
	})
	// Short keys are first, and each gets at most half of the remaining time: a hard one must not use it up.
	slices.SortStableFunc(keys, func(a, b string) int { return cmp.Compare(len(h[a]), len(h[b])) })
	found := findings{keys: len(keys)}
	for i, key := range keys {
		result, nowMs := checkKey(h[key], time.Until(deadline)/time.Duration(min(2, len(keys)-i)))
		if result != porcupine.Unknown {
			found.decided++
		}
		if result == porcupine.Illegal {
			found.violations = append(found.violations, fmt.Sprintf("%q at now_ms %d", key, nowMs))
		}
	}
	return found
}
