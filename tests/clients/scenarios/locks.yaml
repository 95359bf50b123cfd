# Mutexes, semaphores and leader election. The cluster's time stands still, so a lock that is not
# released stalls its scenario.

- name: a lock is freed when its block ends
  wrappers: [lock]
  each_case: true
  cases:
    normally: {grant: fresh, told: false, action: {}, outcome: ok, ending: release}
    by an error: {grant: fresh, told: false, action: {then: throw}, outcome: failed, ending: release}
    by an error after a takeover: {grant: took over, told: true, action: {then: throw}, outcome: failed, ending: release}
    normally in a manual scope: {grant: manual, told: false, action: {}, outcome: ok, ending: release}
    by an error in a manual scope:
      {grant: manual, told: false, action: {then: throw}, outcome: failed, ending: abandon, needs: [see-throw]}
    unless it is kept:
      {grant: fresh, told: false, action: {keep: true, then: throw}, outcome: failed, ending: keep, needs: [library]}
  steps:
    - given: $grant
    - call: {began: {may_have_run: $told, slot: 0}, action: $action, ended: {outcome: $outcome}}
    - lease: $ending

- name: a timeout of zero only tries, and a lock is not reentrant
  wrappers: [lock]
  steps:
    - take: {timeout_ms: 0}
    - call: {timeout_ms: 0, ended: {outcome: in_progress}}
    - call: {by: other, timeout_ms: 0, ended: {outcome: in_progress}}
    - leave: a
    - lease: release

- name: a wait ends at its timeout, also behind a gateway that closes each connection
  wrappers: [lock]
  cluster: no keep-alive
  steps:
    - take
    - call: {by: other, timeout_ms: 300, ended: {outcome: in_progress, attempt: null}}
    - leave: a
    - call: {by: other, action: {}, ended: {outcome: ok}}

- name: waiters get the lock in the order of their arrival
  wrappers: [lock]
  steps:
    - take
    - start: {call: w0, by: w0}
    - waiters: 1
    - start: {call: w1, by: w1}
    - waiters: 2
    - start: {call: w2, by: w2}
    - waiters: 3
    - leave: a
    - repeat: {times: 3, steps: [began: {call: w<n>, may_have_run: false}, leave: w<n>]}
    - lease: release

- name: a waiter keeps its place when it sends its request again
  wrappers: [lock]
  steps:
    - take
    - relayed: b
    - start: {call: b, by: b}
    - waiters: 1
    - start: {call: c, by: c}
    - waiters: 2
    - fault: {op: acquire, do: {delay_ms: 0}}
    - cut
    - fired: 1
    - waiters: 2
    - leave: a
    - began: {call: b}
    - leave: b
    - began: {call: c}
    - leave: c

# The target is 2 s. A client that checks a silent node only after 10 s needs 8 s or more.
- name: a waiter leaves a frozen leader
  wrappers: [lock]
  cluster: three processes
  steps:
    - hold: {key: a}
    - hold: {key: b}
    - begins_at_follower: other
    - start: {call: a, key: a}
    - start: {call: b, key: b, by: other}
    - waiters: 2
    - free_after_freeze: {calls: [a, b], within_ms: 6000}
    - heal
    - leave: a
    - leave: b

- name: a waiter that is cancelled leaves the queue
  wrappers: [lock]
  needs: [cancel, cancel-early]
  steps:
    - take
    - start: {call: b, by: b}
    - waiters: 1
    - start: {call: c, by: c}
    - waiters: 2
    - cancel: {call: b}
    - ended: {call: b, outcome: cancelled, attempt: null}
    - waiters: 1
    - leave: a
    - began: {call: c, may_have_run: false}
    - leave: c

- name: a waiter that is cancelled during a handover does not stall the lock
  wrappers: [lock]
  needs: [cancel, cancel-early]
  steps:
    - repeat:
        times: 5
        steps:
          - take: {call: h<n>}
          - start: {call: w<n>, by: other}
          - waiters: 1
          - open: {call: h<n>}
          - cancel: {call: w<n>}
          - ended: {call: h<n>, outcome: ok}
          - stopped: {call: w<n>}
    - call: {action: {}, ended: {outcome: ok}}

- name: a grant that its caller has not heard of is withdrawn after the timeout
  wrappers: [lock]
  client: {timeout_ms: 1000}
  steps:
    - fault: {op: acquire, do: lose_answer, lasts: true}
    - call: {timeout_ms: 300, ended: {outcome: {not: ok}, attempt: null}}
    - fired: 1
    - record: {is: {any: [absent, trace]}}

- name: a withdrawal leaves the lease of another holder alone
  wrappers: [lock]
  client: {timeout_ms: 1000}
  steps:
    - hold
    - fault: {op: acquire, do: lose_answer, lasts: true}
    - call: {timeout_ms: 0, ended: {outcome: {not: ok}}}
    - close
    - record: {is: held, holder: another}

- name: a holder that blocks its thread loses its lock after max_hold
  wrappers: [lock]
  needs: [max_hold, block]
  steps:
    - take: {max_hold_ms: 2000}
    - open: {block_ms: 2500, until_lost: true}
    - ended: {outcome: lost}
    - lease: abandon

- name: a result after max_hold is still offered
  wrappers: [once]
  needs: [max_hold, stubborn]
  steps:
    - start: {lease_ms: 1500, max_hold_ms: 400, stubborn: true}
    - began
    - stays: {is: held, ms: 500}
    - no_heartbeat: 700
    - open
    - ended: {outcome: ran}
    - record: complete

- name: a completed record is no lock
  wrappers: [lock]
  needs: [library]
  each: {limit: [1, 2]}
  steps:
    - stored
    - call: {limit: $limit, ended: {outcome: refused}}

- name: a limit admits so many holders
  wrappers: [lock]
  cases:
    a short key: {key: k}
    the longest key: {key: $longest key}
  steps:
    - take: {key: $key, limit: 2, slot: 0}
    - take: {key: $key, limit: 2, slot: 1, call: b}
    - call: {key: $key, limit: 2, timeout_ms: 0, ended: {outcome: in_progress}}
    - start: {key: $key, limit: 2, call: c, by: other}
    - waiters: 1
    - leave: b
    - began: {call: c, slot: 1, may_have_run: false}
    - leave: c
    - leave: a

- name: the first slot is the plain record, and the largest limit bounds the holders
  wrappers: [lock]
  steps:
    - hold
    - call: {timeout_ms: 0, ended: {outcome: in_progress}}
    - take: {limit: 2, slot: 1}
    - call: {limit: 2, timeout_ms: 0, ended: {outcome: in_progress}}
    - call: {limit: 256, began: {slot: 2}, action: {}, ended: {outcome: ok}}
    - leave: a

- name: a slot has heartbeats
  wrappers: [lock]
  steps:
    - hold
    - fault: {op: extend, do: {delay_ms: 0}, lasts: true}
    - take: {limit: 2, slot: 1, lease_ms: 2400}
    - fired: 2
    - leave: a

- name: an attempt that is sent again keeps one slot
  wrappers: [lock]
  steps:
    - fault: {op: acquire, do: lose_answer}
    - take: {limit: 2, slot: 0}
    - fired: 1
    - take: {limit: 2, slot: 1, call: b, by: other, timeout_ms: 0}
    - leave: b
    - leave: a

- name: a slot that its caller has not heard of is withdrawn
  wrappers: [lock]
  needs: [cancel, cancel-early]
  steps:
    - hold
    - fault: {op: acquire, do: lose_answer, lasts: true}
    - start: {limit: 2}
    - fired: 2
    - cancel
    - ended: {outcome: cancelled}
    - close
    - heal
    - call: {by: other, limit: 2, began: {slot: 1}, action: {}, ended: {outcome: ok}}
    - record: {is: held, holder: another}

- name: hundreds of waiters all get their turn
  wrappers: [lock]
  needs: [library]
  client: {timeout_ms: 60000, send_timeout_ms: 60000}
  cases:
    on a few connections: {sockets: 200, needs: [share-waits]}
    on a connection each: {sockets: 400, lacks: share-waits}
  steps:
    - crowd: {calls: 300, limit: 10, sockets: {at_most: $sockets}}

- name: a limit is 1 to 256
  wrappers: [lock]
  steps:
    - call: {limit: 0, ended: {outcome: refused}}
    - call: {limit: 257, ended: {outcome: refused}}
    - record: absent

- name: two languages contend
  wrappers: [lock]
  across: true
  steps:
    - take
    - start: {call: b, by: other}
    - waiters: 1
    - leave: a
    - began: {call: b, may_have_run: false}
    - take: {call: c, limit: 2, slot: 1}
    - start: {call: d, by: other, limit: 2}
    - waiters: 1
    - leave: c
    - began: {call: d, slot: 1}
    - leave: b
    - leave: d
    - lease: release

- name: holders yields the current holder, and then each change
  wrappers: [lock]
  needs: [library]
  steps:
    - observe: 4
    - observed: null
    - take: {by: other, holder: "10.0.0.5:80"}
    - observed: a
    - leave: a
    - observed: null
    - take: {call: b, by: other, holder: "10.0.0.6:80"}
    - observed: b
    - ended: {call: holders, outcome: ok}
    - leave: b

- name: holders does not stay with a holder whose lease has expired
  wrappers: [lock]
  needs: [library]
  steps:
    - take: {by: other, holder: "10.0.0.5:80"}
    - observe: 2
    - observed: a
    - advance: 600001
    - observed: null
    - ended: {call: holders, outcome: ok}

- name: locks wait at the node beyond the limit of 32 for other waits
  wrappers: [lock]
  needs: [library]
  steps:
    - hold
    - repeat: {times: 40, steps: [start: {call: c<n>}]}
    - waiters: 40

- name: a wait without a timeout outlasts a refusal that can change
  wrappers: [lock]
  needs: [library]
  each_case: true
  each: {code: [restoring, storage_full]}
  steps:
    - fault: {op: acquire, do: {answer: $code}}
    - call: {patient: true, action: {}, ended: {outcome: ok}}
    - fired: 1

- name: a refusal ends a wait
  wrappers: [lock]
  needs: [library]
  each_case: true
  cases:
    that cannot change: {code: unauthenticated, says: credential, options: {patient: true}}
    that has a timeout: {code: restoring, says: restored, options: {timeout_ms: 60000}}
    that only tries: {code: restoring, says: restored, options: {timeout_ms: 0}}
  steps:
    - fault: {op: acquire, do: {answer: $code}, lasts: true}
    - start: $options
    - ended: {outcome: {any: [refused, error]}, message: {contains: $says}}
