# once_many, and many calls at once.

- name: each item has its outcome, in order
  wrappers: [once_many]
  steps:
    - stored: {key: done, payload: {type: application/json, text: '"done"'}}
    - hold: {key: busy}
    - start: {keys: [done, new, busy, last], independent: true}
    - actions: {new: return, last: return}
    - ended:
        commit: 2
        items:
          - {outcome: replayed, value: '"done"'}
          - {outcome: ran, value: '"new"'}
          - {outcome: in_progress}
          - {outcome: ran, value: '"last"'}
    - record: {key: last, is: complete}
    - record: {key: busy, is: held, holder: another}

- name: no offset is committed past an item that has failed
  wrappers: [once_many]
  steps:
    - start: {keys: [a, b, c], independent: true}
    - actions: {a: return, b: throw, c: return}
    - ended: {commit: 1, items: [{outcome: ran}, {outcome: failed}, {outcome: ran}]}
    - record: {key: b, is: absent}

- name: a sequential call without a choice of order is refused before any acquire
  wrappers: [once_many]
  needs: [unset-order]
  cases:
    two items: {keys: [a, k]}
    no items: {keys: []}
  steps:
    - given: took over
    - call: {keys: $keys, independent: null, ended: {outcome: refused, message: {contains: independent}}}
    - close
    - record: {key: a, is: absent}
    - record: {is: trace, holder: dead}

- name: one bad item among ten stops none of the independent others
  wrappers: [once_many]
  steps:
    - start: {keys: &ten [a, b, c, bad, e, f, g, h, i, j], independent: true}
    - actions: {a: return, b: return, c: return, bad: throw, e: return, f: return, g: return, h: return, i: return, j: return}
    - ended: {commit: 3}
    - call: {keys: *ten, independent: true, began: {keys: [bad]}, action: {then: throw}, ended: {commit: 3}}
    - record: {key: j, is: complete}

- name: one bad item among ten leaves the later ones not started, if they are in order
  wrappers: [once_many]
  steps:
    - start: {keys: *ten, independent: false}
    - actions: {a: return, b: return, c: return, bad: throw}
    - ended:
        commit: 3
        items: [&ran {outcome: ran}, *ran, *ran, {outcome: failed}, &waits {outcome: not_started}, *waits, *waits, *waits, *waits, *waits]
    - record: {key: j, is: absent}

- name: a call that has stopped reports the items that it has not acquired
  wrappers: [once_many]
  steps:
    - call:
        keys: $1501 keys
        action: {then: throw}
        ended: {commit: 0, counts: {failed: 1, not_started: 1500}}

- name: two callers with the same keys run each of them once
  wrappers: [once_many]
  each_case: true
  client: {timeout_ms: 30000}
  cases:
    independent: {reversed: false, in_order: false}
    independent, from both ends: {reversed: true, in_order: false}
    in order: {reversed: false, in_order: true}
  steps:
    - load: {keys: 60, reversed: $reversed, in_order: $in_order, seen: {ran: 60}}

- name: no item starts after one that has failed, and the next delivery keeps the order
  wrappers: [once_many]
  steps:
    - start: {keys: [a, b, c]}
    - actions: {a: return, b: throw}
    - ended: {commit: 1, items: [{outcome: ran}, {outcome: failed}, {outcome: not_started}]}
    - record: {key: b, is: absent}
    - record: {key: c, is: absent}
    - start: {keys: [b, c]}
    - began: {keys: [b]}
    - open: {value: '"b"'}
    - began: {keys: [c], may_have_run: false}
    - open: {value: '"c"'}
    - ended: {commit: 2}

- name: no item starts after one that is held
  wrappers: [once_many]
  steps:
    - hold: {key: busy}
    - call: {keys: [busy, k], ended: {commit: 0, items: [{outcome: in_progress}, {outcome: not_started}]}}
    - record: absent

- name: the twin of an item that is not started is not started
  wrappers: [once_many]
  steps:
    - hold: {key: busy}
    - call: {keys: [busy, k, k], ended: {commit: 0, items: [{outcome: in_progress}, *waits, *waits]}}

- name: an item that is not started keeps the trace of an earlier attempt
  wrappers: [once_many]
  steps:
    - given: took over
    - hold: {key: busy}
    - call: {keys: [busy, k], ended: {commit: 0}}
    - record: trace

- name: an invalid key does not stop the later items
  wrappers: [once_many]
  each_case: true
  each: {key: [" ", undefined]}
  steps:
    - call:
        keys: [$key, k]
        began: {keys: [k]}
        action: {}
        ended: {commit: 0, items: [{outcome: refused}, {outcome: ran}]}

- name: a result that is not recorded yet does not stop the later items
  wrappers: [once_many]
  client: {timeout_ms: 1000}
  steps:
    - fault: {op: complete, key: a, do: {answer: no_leader}, lasts: true}
    - start: {keys: [a, b]}
    - actions: {a: return, b: return}
    - ended: {commit: 0, items: [{outcome: not_recorded}, {outcome: {any: [ran, not_recorded]}}]}

- name: no items are no error
  wrappers: [once_many]
  each: {together: [false, true]}
  steps:
    - call: {keys: [], together: $together, ended: {commit: 0, items: []}}

- name: two items with one key run once
  wrappers: [once_many]
  each: {together: [false, true]}
  steps:
    - call:
        keys: [k, k]
        together: $together
        began: {keys: [k]}
        action: {}
        ended: {commit: 2, items: [{outcome: ran}, {outcome: replayed, value: '"k"'}]}

- name: the twin of an item that has failed is not done
  wrappers: [once_many]
  steps:
    - call:
        keys: [k, k]
        action: {then: throw}
        ended: {commit: 0, items: [{outcome: failed}, {outcome: {any: [failed, in_progress, not_started]}}]}

- name: an item whose result was not kept is done
  wrappers: [once_many]
  steps:
    - stored: {payload: {type: application/vnd.tenure.no-result, attributes: {error: too_large}}}
    - call: {ended: {commit: 1}}

- name: an item whose result cannot be decoded is done
  wrappers: [once_many]
  each: {together: [false, true]}
  steps:
    - stored: {key: old, payload: {type: application/json, text: "{not json"}}
    - call:
        keys: [old, k, old]
        together: $together
        began: {keys: [k]}
        action: {}
        ended: {commit: 3, items: [&undecoded {outcome: {any: [unreadable, not_kept]}}, {outcome: ran}, *undecoded]}

- name: no offset is committed past an item that ran and is not recorded yet
  wrappers: [once_many]
  client: {timeout_ms: 1000}
  steps:
    - stored: {key: done, payload: {type: application/json, text: '"done"'}}
    - fault: {op: complete, do: {answer: no_leader}, lasts: true}
    - start: {keys: [done, k]}
    - actions: {k: return}
    - ended: {commit: 1, items: [{outcome: replayed}, {outcome: not_recorded, value: '"k"'}]}
    - heal
    - record: complete
    - call: {keys: [done, k], ended: {commit: 2, items: [{}, {outcome: replayed, value: '"k"'}]}}

- name: one action serves all new items
  wrappers: [once_many]
  steps:
    - stored: {key: b, payload: {type: application/json, text: '"b"'}}
    - call:
        keys: [a, b, c]
        together: true
        began: {keys: [a, c]}
        action: {}
        ended: {commit: 3, items: [{value: '"a"'}, {outcome: replayed}, {value: '"c"'}]}
    - record: {key: c, payload: {text: '"c"'}}

- name: if one action for several items fails, all are abandoned
  wrappers: [once_many]
  steps:
    - call:
        keys: [a, b]
        together: true
        action: {then: throw}
        ended: {commit: 0, items: [{outcome: failed}, {outcome: failed}]}
    - record: {key: a, is: trace}
    - record: {key: b, is: trace}

- name: items that wait for their turn have heartbeats
  wrappers: [once_many]
  steps:
    - start: {keys: [first, k], lease_ms: 2400}
    - began: {keys: [first]}
    # The first action need not wait for the acquires of later items.
    - record: held
    - heartbeats: 1
    - open: {value: '"first"'}
    - actions: {k: return}
    - ended: {commit: 2}

- name: an item whose lease is lost never starts
  wrappers: [once_many]
  steps:
    - start: {keys: [first, k], lease_ms: 1500}
    - began: {keys: [first]}
    - record: held
    - fault: {op: extend, key: k, do: steal}
    - fired: 1
    - record: {holder: test-thief}
    - stays: {is: held, ms: 1500}
    - open: {value: '"first"'}
    - ended: {commit: 1, items: [{outcome: ran}, {outcome: {any: [lost, in_progress]}}]}

- name: a consumer that is cut off releases the items that have not begun
  wrappers: [once_many]
  needs: [cancel]
  steps:
    - start: {keys: [k, later]}
    - began: {keys: [k]}
    - record: {key: later, is: held}
    - cancel
    - ended: {outcome: cancelled}
    - lease: abandon
    - record: {key: later, is: absent}

- name: any number of items is acquired in batches
  wrappers: [once_many]
  steps:
    - load: {keys: 1100, seen: {ran: 1100}}

- name: calls at once share a few connections
  wrappers: [once]
  client: {timeout_ms: 30000}
  steps:
    - call: {action: {}}
    - fault: {op: acquire, do: {delay_ms: 10}, lasts: true}
    - repeat: {times: 200, steps: [start: {call: c<n>, key: k<n>}]}
    - fired: 1
    - sockets: {at_most: 64}
    - heal
    - advance: 10
    - repeat: &all-run
        times: 200
        steps: [began: {call: c<n>}, open: {call: c<n>}]
    - repeat: &all-ran
        times: 200
        steps: [ended: {call: c<n>, outcome: ran}]

- name: waits beyond their pool queue, and hold up no other call
  wrappers: [once]
  client: {timeout_ms: 30000}
  steps:
    - repeat: {times: 120, steps: [hold: {key: k<n>}]}
    - fault: {op: acquire, do: {delay_ms: 0}, lasts: true}
    - repeat: {times: 120, steps: [start: {call: c<n>, key: k<n>, wait_ms: 60000}]}
    - fired: 120
    - call: {action: {}}
    - sockets: {at_most: 100}
    - repeat: {times: 120, steps: [operator: {do: complete, key: k<n>}]}
    - repeat: {times: 120, steps: [ended: {call: c<n>, outcome: replayed}]}

- name: the client starts no thread per waiting call
  wrappers: [once, lock]
  client: {timeout_ms: 60000, send_timeout_ms: 60000}
  cases:
    in tasks: {threads: 190, needs: [library, share-threads, call-in-task]}
    in threads: {threads: 390, needs: [library, share-threads], lacks: call-in-task}
  steps:
    - repeat: {times: 200, steps: [hold: {key: k<n>}]}
    - fault: {op: acquire, do: {delay_ms: 0}, lasts: true}
    - repeat: {times: 200, steps: [start: {call: c<n>, key: k<n>, wait_ms: 120000}]}
    - fired: 60
    - threads: {at_most: $threads}
    - repeat: {times: 200, steps: [operator: {do: release, key: k<n>}]}
    - repeat: {times: 200, steps: [began: {call: c<n>}, open: {call: c<n>}]}
    - repeat: {times: 200, steps: [ended: {call: c<n>, outcome: {any: [ran, ok]}}]}

- name: slow acquires hold up no command of a holder
  wrappers: [once]
  client: {timeout_ms: 30000}
  steps:
    - start: {lease_ms: 2400}
    - began
    - fault: {op: acquire, do: {delay_ms: 100}, lasts: true}
    - repeat: {times: 40, steps: [start: {call: c<n>, key: k<n>}]}
    - fired: 1
    - heartbeats: 1
    - open
    - ended: {outcome: ran}
    - heal
    - advance: 100
    - repeat: {<<: *all-run, times: 40}
    - repeat: {<<: *all-ran, times: 40}

- name: slow completes hold up no heartbeat
  wrappers: [once]
  client: {timeout_ms: 30000}
  steps:
    - repeat: {times: 40, steps: [start: {call: c<n>, key: k<n>}]}
    - start: {lease_ms: 2400}
    - began
    - fault: {op: complete, do: {delay_ms: 100}, lasts: true}
    - repeat: {<<: *all-run, times: 40}
    - fired: 1
    - heartbeats: 2
    - heal
    - advance: 100
    - open
    - ended: {outcome: ran}
    - repeat: {<<: *all-ran, times: 40}

- name: a command that is always refused fails alone
  wrappers: [once]
  client: {timeout_ms: 4000}
  steps:
    - fault: {op: acquire, key: k20, do: {answer: no_leader}, lasts: true}
    - repeat: {times: 21, steps: [start: {call: c<n>, key: k<n>}]}
    - repeat: {<<: *all-run, times: 20}
    - repeat: {<<: *all-ran, times: 20}
    - ended: {call: c20, outcome: unavailable}

- name: replays that do not fit into one answer all arrive
  wrappers: [once]
  client: {timeout_ms: 30000}
  steps:
    - repeat: {times: 14, steps: [stored: {key: k<n>, payload: {text: $large}}]}
    - repeat: {times: 14, steps: [start: {call: c<n>, key: k<n>}]}
    - repeat: {times: 14, steps: [ended: {call: c<n>, outcome: replayed, value: $large}]}

- name: each of many calls keeps its own outcome
  wrappers: [once, once_many]
  cases:
    lost answers:
      faults: [{op: acquire, do: lose_answer}, {op: complete, do: lose_answer}]
    lost requests:
      faults: [{op: acquire, do: lose_request}, {op: complete, do: lose_request}]
    unknown outcomes:
      faults:
        - {op: acquire, do: {answer: outcome_unknown}}
        - {op: complete, do: {answer: outcome_unknown, commit: false}}
    refusals:
      faults: [{op: acquire, do: {answer: no_leader}}, {op: complete, do: {answer: shutting_down}}]
  client: {timeout_ms: 30000}
  steps:
    - load: {keys: 120, faults: $faults, seen: {ran: 120, faults: {at_least: 2}}}

- name: many calls outlive their leader
  wrappers: [once, once_many]
  cluster: three nodes
  client: {timeout_ms: 30000}
  steps:
    - load: {keys: 120, leader: crash, seen: {ran: 120}}
