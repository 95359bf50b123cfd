# Tenure's own trouble looks like a slow handler, or like one request to deliver the message later.

- name: a message runs once, and its record is that of an action without a value
  wrappers: [consume]
  cases:
    a small value: {value: '"k"'}
    a value that is too large: {value: $too_large}
  steps:
    - call: {began: {may_have_run: false}, action: {value: $value}, ended: {outcome: ran, recorded: true}}
    - record: {is: complete, payload: {any: [null, {type: application/json, text: "null"}]}}
    - call: {by: other, ended: {outcome: replayed}}
    - call: {by: other, do: once, type: unit, ended: {outcome: replayed}}

- name: any complete record is done
  wrappers: [consume]
  steps:
    - stored: {key: no payload}
    - stored: {key: no JSON, payload: {type: application/json, body: ew==}}
    - stored: {key: a mark, payload: {type: application/vnd.tenure.no-result, body: ""}}
    - call: {key: no payload, ended: {outcome: replayed}}
    - call: {key: no JSON, ended: {outcome: replayed}}
    - call: {key: a mark, ended: {outcome: replayed}}

- name: a held message waits for its holder
  wrappers: [consume]
  steps:
    - hold
    - start
    - stays: {is: held, ms: 200, running: a}
    - operator: {do: complete}
    - ended: {outcome: replayed}

- name: a held message runs after its holder has died
  wrappers: [consume]
  steps:
    - hold
    - start
    - stays: {is: held, ms: 200, running: a}
    - advance: 600001
    - began: {may_have_run: true}
    - open
    - ended: {outcome: ran}

- name: a held message is to be retried later
  wrappers: [consume]
  cases:
    a long lease: {lease_ms: 600000, delay_ms: 5000}
    a short lease: {lease_ms: 2000, delay_ms: 2000}
    a very short lease: {lease_ms: 10, delay_ms: 1000}
  steps:
    - hold: {lease_ms: $lease_ms}
    - call: {wait_ms: 0, ended: {outcome: retry_later, cause: in_progress, delay_ms: $delay_ms}}
    - record: {is: held, holder: another}

- name: a record that awaits an operator waits
  wrappers: [consume]
  steps:
    - given: manual
    - hold: {lease_ms: 10}
    - advance: 11
    - call: {wait_ms: 0, ended: {outcome: retry_later, cause: in_progress, delay_ms: 5000}}
    - start
    - stays: {is: trace, ms: 200, running: a}
    - operator: {do: hand_over, reason: it had no effect}
    - began: {may_have_run: true}
    - open
    - ended: {outcome: ran}

- name: a message waits through
  wrappers: [consume]
  client: {timeout_ms: 500}
  each: {code: [no_leader, overloaded, storage_full, quota_exceeded, unauthenticated, permission_denied]}
  steps:
    - fault: {op: acquire, do: {answer: $code}, lasts: true}
    - call: {wait_ms: 0, ended: {outcome: retry_later, delay_ms: 5000}}
    - start
    - stays: {is: absent, ms: 700, running: a}
    - heal
    - began: {may_have_run: false}
    - open
    - ended: {outcome: ran, recorded: true}

- name: the wait includes an outage, and the client's timeout does not extend it
  wrappers: [consume]
  client: {timeout_ms: 600000}
  steps:
    - fault: {op: acquire, do: {answer: no_leader}, lasts: true}
    - call: {wait_ms: 300, ended: {outcome: retry_later, cause: unavailable, delay_ms: 5000}}

- name: the wait never cuts an action short
  wrappers: [consume]
  steps:
    - start: {wait_ms: 100}
    - began
    - stays: {is: held, ms: 300, running: a}
    - open
    - ended: {outcome: ran, recorded: true}

- name: an attempt with an unknown outcome is withdrawn
  wrappers: [consume]
  client: {timeout_ms: 1000}
  steps:
    - given: took over
    - fault: {op: acquire, do: lose_answer, lasts: true}
    - call: {wait_ms: 0, ended: {outcome: retry_later, cause: unknown, attempt: null}}
    - record: trace
    - heal
    - call: {began: {may_have_run: true}, action: {}}

- name: closing the client ends a wait
  wrappers: [consume]
  cases:
    for a holder: {obstacle: {hold: {}}, is: held}
    for the cluster: {obstacle: {fault: {op: acquire, do: {answer: storage_full}, lasts: true}}, is: absent}
  steps:
    - $obstacle
    - start
    - stays: {is: $is, ms: 200, running: a}
    - close
    - ended: {outcome: retry_later}
    - record: $is

- name: a cancelled wait leaves nothing behind
  wrappers: [consume]
  needs: [cancel, cancel-early]
  steps:
    - hold
    - start
    - stays: {is: held, ms: 200, running: a}
    - cancel
    - ended: {outcome: cancelled}
    - operator: {do: release}
    - call: {by: other, action: {}}

- name: a cancelled action is abandoned
  wrappers: [consume]
  needs: [cancel]
  steps:
    - start
    - began
    - cancel
    - ended: {outcome: cancelled}
    - lease: abandon

- name: the action's own error passes through
  wrappers: [consume]
  cases:
    fresh: {grant: fresh, then: throw, ending: release}
    took over: {grant: took over, then: throw, ending: abandon}
    unsure: {grant: fresh, then: unsure, ending: keep}
  steps:
    - given: $grant
    - call: {action: {then: $then}, ended: {outcome: failed}}
    - lease: $ending

- name: an explicit choice overrides the rule for errors
  wrappers: [consume]
  steps:
    - call: {on_error: abandon, action: {then: throw}, ended: {outcome: failed}}
    - lease: abandon

- name: an action that stops because its lease is lost runs again
  wrappers: [consume]
  steps:
    - start: {lease_ms: 1500}
    - began: {may_have_run: false}
    - operator: {do: release}
    - open: &stops {until_lost: true, stop: true}
    - began: {may_have_run: true}
    - open
    - ended: {outcome: ran, recorded: true}

- name: the third lost lease is to be retried later
  wrappers: [consume]
  steps:
    - start: {lease_ms: 1500}
    - repeat: {times: 3, steps: [began, {operator: {do: abandon}}, {open: *stops}]}
    - ended: {outcome: retry_later, cause: lost, delay_ms: 5000}

- name: a lost lease is to be retried later if the wait is over
  wrappers: [consume]
  steps:
    - start: {lease_ms: 1500, wait_ms: 0}
    - began
    - operator: {do: abandon}
    - open: *stops
    - ended: {outcome: retry_later, cause: lost}

- name: an action that stops after max_hold fails
  wrappers: [consume]
  steps:
    - start: {max_hold_ms: 200}
    - began
    - open: *stops
    - ended: {outcome: {not: {any: [ran, replayed, retry_later]}}}
    - lease: abandon

- name: an action that returns after its lease was taken does not run again
  wrappers: [consume]
  steps:
    - start
    - began
    - advance: 600001
    - hold
    - open
    - ended: {outcome: ran, recorded: false}
    - record: {is: held, holder: another}

- name: a failure to record does not fail the call
  wrappers: [consume]
  each: {code: [no_leader, storage_full]}
  steps:
    - fault: {op: complete, do: {answer: $code}, lasts: true}
    - call: {lease_ms: 1500, action: {}, ended: {outcome: ran, recorded: false}}
    - heal
    - record: complete

- name: the call tries to record for a lease period, and not only for its timeout
  wrappers: [consume]
  client: {timeout_ms: 500}
  each: {code: [no_leader, storage_full]}
  steps:
    - start
    - began
    - fault: {op: complete, do: {answer: $code}, lasts: true}
    - open
    - stays: {is: held, ms: 800, running: a}
    - heal
    - ended: {outcome: ran, recorded: true}

- name: a mismatch and an invalid key are the message's fault
  wrappers: [consume]
  steps:
    - call: {fingerprint: "1111111111111111", action: {}}
    - call: {fingerprint: "2222222222222222", ended: {outcome: mismatch}}
    - call: {key: " ", ended: {outcome: refused}}
    - call: {key: $10 kB, ended: {outcome: refused}}

- name: a nested call for the same key is refused, and one for another key runs
  wrappers: [consume]
  needs: [see-nesting]
  steps:
    - start
    - began
    - open: {first: {call: inner}}
    - ended: {call: inner, outcome: refused}
    - ended: {outcome: ran}
    - start: {key: outer}
    - began
    - open: {first: {call: inner, key: inner}}
    - began: {call: inner}
    - open: {call: inner}
    - ended: {call: inner, outcome: ran}
    - ended: {outcome: ran}

- name: a receipt leaves one row after a kill
  wrappers: [consume]
  databases: one
  steps:
    - begin: {call: killed}
    - commit: {call: killed, value: "1"}
    - kill
    - expire
    - begin
    - finds: {value: "1"}
    - open
    - ended: {outcome: ran, recorded: true}
    - effects: ["1"]

- name: an action whose receipt is busy runs again
  wrappers: [consume]
  databases: one
  steps:
    - begin: {call: old, by: other}
    - write: {call: old, value: "1"}
    - expire
    - begin
    - transact: {wait_ms: 50}
    - began: {may_have_run: true, in: null}
    - commit: {call: old}
    - finds: {value: "1"}
    - open
    - ended: {outcome: ran, recorded: true}
    - effects: ["1"]

- name: a receipt that forbids completion fails the call
  wrappers: [consume]
  databases: one
  steps:
    - begin
    - write: {value: "1", loses: request, catch: true}
    - leave_body
    - began: {caught: true}
    - open
    - ended: {outcome: {any: [error, failed, not_recorded]}}
    - lease: abandon
