# An action that returned never runs again.

- name: a result is recorded after
  wrappers: [powertools]
  each: {fault: [lose_request, lose_answer]}
  steps:
    - fault: {op: complete, do: $fault}
    - call: {action: {}}
    - fired: 1
    - call: {by: other, ended: {outcome: replayed}}

- name: heartbeats and retries outlast an outage that is longer than the call's timeout
  wrappers: [once, lease, once_many, middleware, run]
  client: {timeout_ms: 1500}
  serve: {lease_ms: 2400}
  steps:
    - start: {lease_ms: 2400}
    - began
    - fault: {op: complete, do: {answer: no_leader}, lasts: true}
    - open
    - stays: {is: held, ms: 1600}
    - heartbeats: 1
    - heal
    - record: complete
    - ended: {outcome: {any: [ran, not_recorded]}, value: '"k"'}
    - call: {ended: {outcome: replayed}}

- name: closing waits for a result that is not recorded yet
  wrappers: [once, lease, once_many, powertools, middleware]
  client: {timeout_ms: 1000}
  steps:
    - start
    - began
    - fault: {op: complete, do: lose_request, lasts: true}
    - open
    - stays: {is: held, ms: 1200}
    - closing
    - stays: {is: held, ms: 300, running: close}
    - heal
    - close
    - record: complete

- name: the time for recording is a setting
  wrappers: [once]
  client: {timeout_ms: 1000, record_ms: 1200}
  steps:
    - fault: {op: complete, do: {answer: no_leader}, lasts: true}
    - call: {action: {}, ended: {outcome: not_recorded, value: '"k"'}}
    - lease: keep

- name: a result that is too large leaves a mark
  wrappers: [once]
  steps:
    - call: {lease_ms: 1500, action: {value: $too_large}, ended: {outcome: too_large, value: $too_large}}
    - record: &too-large
        is: complete
        payload:
          type: application/vnd.tenure.no-result
          text: ""
          attributes: {error: too_large, tenure-unwritten: {contains: ""}}
    - advance: 600001
    - call: {by: other, ended: {outcome: not_kept}}

- name: closing writes the mark of a result that is too large
  wrappers: [once]
  steps:
    - call: {lease_ms: 1500, action: {value: $too_large}, ended: {outcome: too_large}}
    - close
    - record: *too-large

- name: the caller of a result that is too large completes with less
  wrappers: [once]
  steps:
    - call: {lease_ms: 1500, less: '"less"', action: {value: $too_large}, ended: {outcome: too_large}}
    - close
    - call: {by: other, ended: {outcome: replayed, value: '"less"'}}

- name: a response that is too large never runs again
  wrappers: [powertools, middleware]
  steps:
    - call: {action: {value: $too_large}, ended: {}}
    - record: complete
    - advance: 600001
    - call: {by: other, ended: {outcome: {any: [not_kept, error]}}}

- name: a result that cannot be encoded leaves a mark
  wrappers: [once]
  cases:
    opaque: {type: opaque}
    nan: {type: nan}
    stream: {type: stream, needs: [stream]}
  steps:
    - call: {type: $type, action: {}, ended: {outcome: unencodable}}
    - record:
        is: complete
        payload:
          type: application/vnd.tenure.no-result
          text: ""
          attributes: {error: {contains: ""}, tenure-unwritten: {contains: ""}}
    - call: {by: other, ended: {outcome: not_kept}}

- name: a result that cannot be read back does not fail its first caller
  wrappers: [once]
  needs: [read-back]
  cases:
    undecodable: {type: undecodable, stored: {type: application/json, text: '"a"'}, duplicate: unreadable}
    lossy: {type: lossy, stored: {type: application/vnd.tenure.no-result, text: ""}, duplicate: not_kept}
  steps:
    - call: {type: $type, action: {}, ended: {outcome: ran}}
    - record: {is: complete, payload: $stored}
    - call: {by: other, type: $type, ended: {outcome: $duplicate}}

- name: a result that cannot be read back fails a strict caller, and never runs again
  wrappers: [once]
  needs: [read-back]
  each: {type: [undecodable, lossy]}
  steps:
    - call: {type: $type, strict: true, action: {}, ended: {outcome: unencodable}}
    - record: complete
    - call: {by: other, type: $type, ended: {outcome: {any: [not_kept, unreadable]}}}

- name: a result that is read back as it was passes a strict caller
  wrappers: [once]
  needs: [read-back]
  steps:
    - call: {type: record, strict: true, action: {value: &record '{"id":7,"name":"a"}'}}
    - call: {by: other, type: record, ended: {outcome: replayed, value: {json: *record}}}

- name: an action whose body has not begun is not done
  wrappers: [once]
  needs: [unstarted]
  cases:
    generator: {type: generator, needs: [lazy-body], ending: release}
    coroutine: {type: coroutine, needs: [coroutine], ending: release}
    an iterator of a body that ran: {type: generator, lacks: lazy-body, ending: abandon}
  steps:
    - call: {type: $type, action: {}, ended: {outcome: refused}}
    - lease: $ending

- name: heartbeats go on while the action blocks its thread
  wrappers: [once, lease, run]
  needs: [block]
  steps:
    - start: {lease_ms: 1800}
    - began
    - open: {block_ms: 4500}
    - heartbeats: 2
    - ended: {outcome: ran}

- name: a client works after a fork, under the name of the child
  wrappers: [once]
  needs: [fork]
  steps:
    - start
    - began
    - fork: {key: child}
    - open
    - ended: {outcome: ran}
    - call: {key: child, ended: {outcome: replayed}}
