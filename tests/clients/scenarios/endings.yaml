# How a lease ends: each cause, with each kind of grant. The generator has the common causes, for
# every wrapper except Powertools.

- name: the action returns
  wrappers: [powertools]
  cases: &grants
    fresh: {grant: fresh, told: false}
    took over: {grant: took over, told: true}
    resumed: {grant: resumed, told: true}
    manual: {grant: manual, told: false}
  steps:
    - given: $grant
    - call: {began: {may_have_run: $told}, action: {}, ended: {outcome: ran, value: '"k"'}}
    - record: complete
    - call: {by: other, ended: {outcome: replayed, value: '"k"'}}

- name: the action throws
  wrappers: [powertools]
  cases: &after-an-error
    fresh: {grant: fresh, ending: release, needs: [see-throw]}
    took over: {grant: took over, ending: abandon}
    resumed: {grant: resumed, ending: abandon}
    manual: {grant: manual, ending: abandon}
  steps:
    - given: $grant
    - call: {action: {then: throw}, ended: {outcome: failed}}
    - lease: $ending

- name: an action that has asked for an earlier run, and then fails, leaves a trace
  wrappers: [once, consume, lease, once_many, middleware]
  needs: [see-throw]
  steps:
    - call: {began: {may_have_run: false}, action: {asks: true, then: throw}, ended: {outcome: failed}}
    - lease: abandon
    - call: {began: {may_have_run: true}, action: {}}

- name: on_error overrides that the action has asked
  wrappers: [once, consume]
  steps:
    - call: {on_error: release, action: {asks: true, then: throw}, ended: {outcome: failed}}
    - lease: release

- name: a lock whose block has asked, and then fails, is released
  wrappers: [lock]
  needs: [see-throw]
  steps:
    - call: {action: {asks: true, then: throw}, ended: {outcome: failed}}
    - lease: release

- name: after an error in a manual scope the action waits for a person
  wrappers: [once, lease, once_many, middleware, run]
  steps:
    - given: manual
    - call: {action: {then: throw}, ended: {outcome: failed}}
    - lease: abandon
    - advance: 172800000
    - record: {is: trace, manual: true}
    - call: {ended: {outcome: in_progress}}
    - operator: {do: hand_over, reason: it had no effect}
    - call: {began: {may_have_run: true}, action: {}}

- name: the trace of an abandon outlasts a short ttl
  wrappers: [once, lease, run]
  steps:
    - given: took over
    - call: {ttl_ms: 1000, action: {then: throw}, ended: {outcome: failed}}
    - lease: abandon
    - advance: 3600000
    - call: {began: {may_have_run: true}, action: {}}

- name: an abandon wakes a waiter
  wrappers: [once, lease, middleware, run]
  serve: {wait_ms: 60000}
  steps:
    - given: took over
    - start
    - began
    - fault: {op: acquire, do: {delay_ms: 0}}
    - start: {call: b, by: other, wait_ms: 60000}
    - fired: 1
    - open: {then: throw}
    - began: {call: b, may_have_run: true}
    - ended: {outcome: failed}
    - open: {call: b}
    - ended: {call: b, outcome: ran}

- name: after an error, a duplicate that waits in the same client has its own try
  wrappers: [once]
  steps:
    - start
    - began
    - start: {call: b, wait_ms: 60000}
    - stays: {is: held, ms: 100, running: b}
    - open: {then: throw}
    - ended: {outcome: failed}
    - began: {call: b, may_have_run: false}
    - open: {call: b, value: '"second"'}
    - ended: {call: b, outcome: ran, value: '"second"'}

- name: an action that stops after max_hold is abandoned, unless on_error keeps its lease
  wrappers: [once]
  needs: [stop-as-loss]
  each_case: true
  cases:
    by default: {call: {max_hold_ms: 200}, ending: abandon}
    release: {call: {max_hold_ms: 200, on_error: release}, ending: abandon}
    abandon: {call: {max_hold_ms: 200, on_error: abandon}, ending: abandon}
    keep: {call: {max_hold_ms: 200, on_error: keep}, ending: keep}
  steps:
    - start: $call
    - began
    - open: {until_lost: true, stop: true, then: throw}
    # In TypeScript, the action's AbortError has the loss as its cause.
    - ended: {any: [{outcome: lost}, {outcome: cancelled, message: {contains: LeaseLost}}]}
    - lease: $ending

- name: an ending is sent again after
  wrappers: [powertools]
  each: {fault: [lose_request, lose_answer]}
  cases:
    release: {grant: fresh, ending: release}
    abandon: {grant: took over, ending: abandon}
  steps:
    - given: $grant
    - fault: {op: $ending, do: $fault}
    - call: {action: {then: throw}, ended: {outcome: failed}}
    - fired: 1
    - lease: $ending

- name: a stored attempt resumes, and then an error abandons
  wrappers: [once, lease]
  steps:
    - hold: {attempt: mine}
    - call: {attempt: mine, began: {may_have_run: true}, action: {then: throw}, ended: {outcome: failed}}
    - lease: abandon

- name: the command cannot start
  wrappers: [run]
  cases:
    fresh: {grant: fresh, ending: release}
    took over: {grant: took over, ending: abandon}
    manual: {grant: manual, ending: release}
    took over in a manual scope: {grant: manual took over, ending: abandon}
    resumed: {grant: resumed, ending: abandon}
  steps:
    - given: $grant
    - call: {missing: true, ended: {exit: 127}}
    - lease: $ending

- name: the command runs into its time limit
  wrappers: [run]
  steps:
    - start: {stop_after_ms: 2000}
    - began
    - ended: {exit: 124}
    - lease: abandon

- name: an action that goes on after it was cut off keeps its record
  wrappers: [once, run]
  needs: [cancel, stubborn]
  steps:
    - start: {stubborn: true}
    - began
    - cancel
    - call: {by: other, ended: {outcome: in_progress}}
    - open
    - ended: {outcome: {any: [ran, cancelled]}}
    - record: complete

- name: the action calls keep and throws
  wrappers: [once, lease, once_many, middleware]
  each: {grant: [fresh, manual took over]}
  steps:
    - given: $grant
    - call: {action: {keep: true, then: throw}, ended: {outcome: failed}}
    - lease: keep

- name: the action calls keep and returns
  needs: [keep-and-answer]
  wrappers: [once, lease, once_many, middleware]
  steps:
    - call: {action: {keep: true}}
    - record: complete

- name: the action is unsure
  wrappers: [once, lease, once_many, powertools]
  needs: [unsure]
  each: {grant: [fresh, manual took over]}
  steps:
    - given: $grant
    - call: {action: {then: unsure}, ended: {outcome: failed}}
    - lease: keep

- name: keep stops the heartbeats
  wrappers: [once, lease, once_many, middleware]
  serve: {lease_ms: 2400}
  steps:
    - call: {lease_ms: 2400, action: {keep: true, then: throw}, ended: {outcome: failed}}
    - no_heartbeat: 1200
    - advance: 2400
    - call: {began: {may_have_run: true}, action: {}}

- name: a lease that counts as lost is kept
  wrappers: [once, lease, once_many, middleware, run]
  serve: {lease_ms: 1500}
  steps:
    - start: {lease_ms: 1500}
    - began
    - fault: {op: extend, do: {answer: no_leader}, lasts: true}
    - stays: {is: held, ms: 1600}
    - open: {then: throw}
    - ended: {outcome: {any: [lost, failed]}}
    - lease: keep

- name: an explicit choice overrides the rule for errors
  wrappers: [once, run]
  needs: [on_error]
  each: {grant: [fresh, took over, manual], choice: [release, abandon, keep]}
  steps:
    - given: $grant
    - call: {on_error: $choice, action: {then: throw}, ended: {outcome: failed}}
    - lease: $choice

- name: an explicit release is only for errors
  wrappers: [once, run]
  needs: [on_error, cancel]
  steps:
    - start: {on_error: release}
    - began
    - cancel
    - ended: {outcome: cancelled}
    - lease: abandon

- name: the program calls release
  wrappers: [lease]
  cases: *grants
  steps:
    - given: $grant
    - call: {action: {then: release}, ended: {outcome: ok}}
    - lease: release

- name: the block is left without a complete
  wrappers: [lease]
  needs: [see-exit]
  cases: *grants
  steps:
    - given: $grant
    - call: {action: {then: leave}, ended: {outcome: ok}}
    - lease: release

- name: a guard that cannot tell how it was left counts that as an error
  wrappers: [lease]
  lacks: see-exit
  cases: *after-an-error
  steps:
    - given: $grant
    - call: {action: {then: leave}, ended: {outcome: ok}}
    - lease: $ending

- name: keep overrides the end of a block
  wrappers: [lease]
  steps:
    - call: {action: {keep: true, then: leave}, ended: {outcome: ok}}
    - lease: keep

- name: a lock is released
  wrappers: [run]
  cases: *grants
  each: {then: [return, throw]}
  steps:
    - given: $grant
    - call: {lock_only: true, action: {then: $then}, ended: {}}
    - lease: release

- name: a duplicate does not end the lease that it has seen
  wrappers: all
  each: {by: ["", other]}
  steps:
    - start
    - began
    - call: {by: $by, ended: {outcome: in_progress}}
    - call: {by: $by, ended: {outcome: in_progress}}
    - open
    - ended: {outcome: ran}
    - call: {ended: {outcome: replayed}}

- name: a holder that was taken over leaves its successor alone
  wrappers: [powertools]
  each: {then: [return, throw]}
  steps:
    - start
    - began
    - advance: 600001
    - start: {call: b, by: other}
    - began: {call: b, may_have_run: true}
    - open: {then: $then, value: '"late"'}
    - ended: {outcome: {not: {any: [ran, replayed]}}}
    - lease: keep
    - open: {call: b}
    - ended: {call: b, outcome: ran}

- name: a cluster that is not finalized
  wrappers: all
  cluster: not finalized
  each_case: true
  cases:
    a refused abandon does not hide the error:
      steps:
        - given: took over
        - call: {action: {then: throw}, ended: {outcome: failed}}
        - call: {key: b, action: {}}
        - lease: keep
    a refused abandon does not hide the response:
      wrappers: [middleware]
      steps:
        - call: {action: {status: 408}, ended: {status: 408}}
        - lease: keep
    a semaphore is refused:
      wrappers: [lock]
      steps:
        - call: {limit: 2, ended: {outcome: {not: ok}, message: {contains: finalize}}}
        - call: {action: {}, ended: {outcome: ok}}
    the refusal has the node's own words:
      wrappers: [lock]
      needs: [library, refusal-code]
      steps:
        - call:
            limit: 2
            ended: &unfinalized {outcome: refused, message: {contains: "version_not_finalized: the command needs"}}
        - call: {do: holders, count: 1, ended: *unfinalized}
  steps: $steps
