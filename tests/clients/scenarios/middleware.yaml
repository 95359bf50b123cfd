# The Idempotency-Key middleware. A request is POST /orders of ada, with the key k and the body 500.

- name: a status that asks for the request again ends the lease as if nothing had begun
  wrappers: [middleware]
  cases:
    307: {status: 307, grant: manual, ending: release}
    308: {status: 308, grant: manual, ending: release}
    401: {status: 401, grant: manual, ending: release}
    407: {status: 407, grant: manual, ending: release}
    421: {status: 421, grant: manual, ending: release}
    425: {status: 425, grant: manual, ending: release}
    took over: {status: 401, grant: took over, ending: abandon}
  steps: &status
    - given: $grant
    - call: {action: {status: $status}, ended: {status: $status, value: '"k"'}}
    - lease: $ending

- name: a status of failure ends the lease as an error does
  wrappers: [middleware]
  cases:
    429: {status: 429, grant: fresh, ending: release}
    503: {status: 503, grant: fresh, ending: release, needs: [see-throw]}
    429 in a manual scope: {status: 429, grant: manual, ending: abandon}
    500 in a manual scope: {status: 500, grant: manual, ending: abandon}
  steps: *status

- name: on_error chooses the ending after a response that counts as an error
  wrappers: [middleware]
  needs: [on_error]
  cases:
    abandon after an exception: {choice: abandon, grant: fresh, does: throw, status: 500, ending: abandon}
    abandon after 429: {choice: abandon, grant: fresh, does: return, status: 429, ending: abandon}
    keep after 502: {choice: keep, grant: fresh, does: return, status: 502, ending: keep}
    release in a manual scope: {choice: release, grant: manual, does: return, status: 500, ending: release}
    not after 504: {choice: release, grant: fresh, does: return, status: 504, ending: abandon}
    not after 401: {choice: keep, grant: fresh, does: return, status: 401, ending: release}
  serve: {on_error: $choice}
  steps:
    - given: $grant
    - call: {action: {then: $does, status: $status}, ended: {outcome: {any: [ran, failed]}}}
    - lease: $ending

- name: a status that may come after the effect leaves a trace
  wrappers: [middleware]
  each: {grant: [fresh]}
  cases:
    408: {status: 408, ending: abandon}
    419: {status: 419, ending: abandon}
    499: {status: 499, ending: abandon}
    504: {status: 504, ending: abandon, needs: [see-throw]}
    500 of an upstream: {status: 500, ending: abandon, lacks: see-throw}
    502 of an upstream: {status: 502, ending: keep, lacks: see-throw}
    504 of an upstream: {status: 504, ending: keep, lacks: see-throw}
  steps: *status

- name: an answer that says to try again is not stored
  wrappers: [middleware]
  steps:
    - call: {action: {status: 409, headers: &later {retry-after: "5"}}, ended: {status: 409, headers: *later}}
    - lease: abandon
    - call: {key: limited, action: {status: 429, headers: *later}, ended: {status: 429}}
    - record: {key: limited, is: absent}
    - call:
        key: own
        action:
          status: 400
          headers: &problem {content-type: application/problem+json; charset=utf-8}
          value: &retryable '{"type":"urn:tenure:problem:body_broken","retryable":true}'
        ended: {status: 400, value: *retryable}
    - record: {key: own, is: trace}

- name: an answer that only resembles one that says to try again is stored
  wrappers: [middleware]
  steps:
    - call: {key: accepted, action: {status: 202, headers: *later}}
    - record: {key: accepted, is: complete}
    - call:
        key: final
        action: {status: 422, headers: *problem, value: '{"type":"urn:tenure:problem:key_reused","retryable":false}'}
    - record: {key: final, is: complete}
    - call: {key: foreign, action: {status: 400, headers: *problem, value: '{"type":"about:blank","retryable":true}'}}
    - record: {key: foreign, is: complete}
    - call: {key: malformed, action: {status: 400, headers: *problem, value: "[urn:tenure:problem:"}}
    - record: {key: malformed, is: complete}

- name: a refusal names the rate quota that caused it
  wrappers: [middleware]
  steps:
    - over_rate: {status: 503, problem: {code: store_unreachable, detail: {contains: quota}}}

- name: any other status is stored
  wrappers: [middleware]
  each: {status: [303, 409]}
  steps: &stored
    - call: {action: {status: $status}}
    - call: {ended: {outcome: replayed, status: $status, value: '"k"'}}

- name: a 403 of the handler is stored
  wrappers: [middleware]
  needs: [stored-403]
  each: {status: [403]}
  steps: *stored

- name: keep overrides a status that asks for the request again
  needs: [keep-and-answer]
  wrappers: [middleware]
  steps:
    - call: {action: {keep: true, status: 401}}
    - lease: keep

- name: a redirect is followed with the same key
  wrappers: [middleware]
  steps:
    - call: {action: {status: 307, headers: {location: /orders/}}, ended: {status: 307}}
    - call: {target: /orders/, action: {}, ended: {status: 201}}
    - call: {target: /orders/, ended: {outcome: replayed}}

- name: a replay has its own fields from outer middleware
  wrappers: [middleware]
  needs: [outer]
  steps:
    - call:
        headers: {x-request-id: first, origin: "https://first.example"}
        action: {headers: {location: /orders/1}}
        ended: {headers: {x-request-id: first, access-control-allow-origin: "https://first.example"}}
    - record: {payload: {attributes: {fields: {not: {contains: first}}}}}
    - call:
        headers: {x-request-id: second, origin: "https://second.example"}
        ended:
          outcome: replayed
          headers: {x-request-id: second, access-control-allow-origin: "https://second.example", location: /orders/1}
    - call: {ended: {outcome: replayed, headers: {x-request-id: null, access-control-allow-origin: null}}}

- name: a replay has only a content coding that the retry accepts
  wrappers: [middleware]
  cases:
    gzip: {accepts: "br, gzip", coding: gzip, body: &gzip H4sIAAAAAAACA1MqSMxMUQIA32oZEgYAAAA=}
    anything: {accepts: "*", coding: gzip, body: *gzip}
    nothing named: {accepts: null, coding: null, body: InBhaWQi}
    identity: {accepts: identity, coding: null, body: InBhaWQi}
    gzip refused: {accepts: "gzip;q=0, *", coding: null, body: InBhaWQi}
  steps:
    - call:
        headers: {accept-encoding: gzip}
        action: {headers: {content-encoding: gzip}, chunks: [{base64: *gzip}]}
        ended: {headers: {content-encoding: gzip}, base64: *gzip}
    - call:
        headers: {accept-encoding: $accepts}
        ended: {outcome: replayed, headers: {content-encoding: $coding}, base64: $body}

- name: a caller that stays gets a compressed response, and its retry need not accept one
  wrappers: [middleware]
  needs: [compress]
  serve: {compress: true}
  steps:
    - call:
        headers: {accept-encoding: gzip}
        action: {status: 200, headers: {content-type: text/plain}, value: $10 kB}
        ended: {outcome: ran, headers: {content-encoding: gzip}, text: $10 kB}
    - record: complete
    - call: {ended: {outcome: replayed, value: $10 kB}}

- name: the boundary of a multipart body is no part of a request
  wrappers: [middleware]
  steps:
    - call:
        <<: &upload
          headers: {content-type: multipart/form-data; boundary=AaB03x}
          body: &form "--AaB03x\r\nContent-Disposition: form-data; name=\"amount\"\r\n\r\n500\r\n--AaB03x--\r\n"
        began: {text: *form}
        action: {}
    - record: {fingerprint: 4684d5edc93324363b04211ef97d96de8399fd0e4e671833d56254056684ad82}
    - call:
        <<: &upload-again
          headers: &other-boundary {content-type: 'multipart/form-data; boundary="zzTop9"'}
          body: "--zzTop9\r\nContent-Disposition: form-data; name=\"amount\"\r\n\r\n500\r\n--zzTop9--\r\n"
        ended: {outcome: replayed}
    - call:
        headers: *other-boundary
        body: "--zzTop9\r\nContent-Disposition: form-data; name=\"amount\"\r\n\r\n501\r\n--zzTop9--\r\n"
        ended: {outcome: mismatch}

- name: an upload that the first release recorded still matches
  wrappers: [middleware]
  steps:
    - stored:
        fingerprint: &raw 3133d7182258c4ce9c4ba1ca125bb5f061b32b7a7c298d3433d7b2a1b5b5ee2c
        payload: &response
          type: text/plain
          text: paid
          attributes: {http-response: "1", status: "201", fields: "location: /p/1\n"}
    - call: {<<: *upload, ended: {outcome: replayed, value: paid}}

- name: an upload that the first release is running is in progress
  wrappers: [middleware]
  steps:
    - hold: {fingerprint: *raw}
    - call: {<<: *upload, ended: {outcome: in_progress, status: 409}}
    - call: {<<: *upload-again, ended: {outcome: in_progress, status: 409}}

- name: a response of the first release is replayed
  wrappers: [middleware]
  steps:
    - stored: {fingerprint: &plain 57c7e648ecf95a6f4eff32ee9f1d33a0366c81bc189b07ac6441d348fa38f01a, payload: *response}
    - call: {ended: {outcome: replayed, status: 201, value: paid, headers: {location: /p/1}}}

- name: a response that the first release did not keep is not run again
  wrappers: [middleware]
  steps:
    - stored:
        fingerprint: *plain
        payload: {attributes: {http-response: "1", status: "201", not-kept: body-too-large}}
    - call: {ended: {outcome: not_kept, status: 409}}

- name: a response is stored as the first release reads it
  wrappers: [middleware]
  steps:
    - call: {action: {headers: {location: /p/1}}}
    - record:
        fingerprint: *plain
        payload:
          type: {contains: application/json}
          text: '"k"'
          attributes: {http-response: "1", status: "201", fields: {contains: "location: /p/1\n"}}

- name: another request with the same key is refused
  wrappers: [middleware]
  steps:
    - start
    - began
    - call:
        ended:
          status: 409
          headers: {retry-after: "1"}
          problem: {type: "urn:tenure:problem:in_progress", status: 409, code: in_progress, retryable: true}
    - call: {body: "501", ended: {outcome: mismatch, status: 422}}
    - open
    - ended: {outcome: ran, status: 201, value: '"k"'}
    - call: {ended: {outcome: replayed, status: 201, value: '"k"'}}
    - call: {target: "/orders?a=1", ended: {outcome: mismatch}}
    - call: {method: PATCH, ended: {outcome: mismatch}}

- name: a first request is served as without the middleware
  wrappers: [middleware]
  cases:
    an empty body: {request: {body: ""}}
    no length: {request: {body: "", headers: {content-length: null, content-type: null}}}
    an empty chunked body: {request: {chunks: []}}
    a chunked body: {request: {chunks: [ab, c, def]}}
    bytes: {request: {body: {base64: AP/+gA==}, headers: {content-type: application/octet-stream}}}
    an expectation: {request: {headers: {expect: 100-continue}}}
    an odd target: {request: {method: PATCH, target: "/a%2Fb/%C3%A9?q=a+b&q=%20"}}
    a streamed response: {request: {action: {chunks: [a, "", bc]}}}
    an empty response: {request: {action: {status: 204, chunks: [], headers: {content-type: null}}}}
    a response of bytes: {request: {action: {chunks: [{base64: AP/+gA==}], headers: {content-type: image/png}}}}
    a cookie: {request: {action: {headers: {set-cookie: a=1, x-note: "a, b"}}}}
  steps:
    - as_without: $request
    - record: complete

- name: a request without a principal is refused
  wrappers: [middleware]
  cases:
    none: {principal: null}
    empty: {principal: '""'}
  steps:
    - call: {headers: {x-principal: $principal}, ended: {status: 403, problem: {code: no_principal}}}

- name: a principal that is a number counts as its text
  wrappers: [middleware]
  needs: [untyped-principal]
  steps:
    - call: {headers: {x-principal: "17"}, action: {}}
    - record: {principal: "17", is: complete}
    - call: {headers: {x-principal: "18"}, action: {}}

- name: a principal of another type is refused, and nothing leaks
  wrappers: [middleware]
  serve: {running_limit: 1}
  cases:
    an object: {principal: '{"name":"secret"}', needs: [untyped-principal]}
    a list: {principal: '["secret"]', needs: [untyped-principal]}
    a truth value: {principal: "true", needs: [untyped-principal]}
    an exception: {principal: "!"}
  steps:
    - call: {headers: {x-principal: $principal}, ended: {outcome: failed, value: {not: {contains: secret}}}}
    - call: {action: {}}

- name: a policy for the prefix covers every principal
  wrappers: [middleware]
  steps:
    - given: manual
    - start: {headers: {x-principal: '"bob"'}}
    - began
    - advance: 600001
    - call: {by: other, headers: {x-principal: '"bob"'}, ended: {outcome: in_progress, expired: true}}

- name: a user supplies the fingerprint
  wrappers: [middleware]
  serve: {hooks: {fingerprint: "on"}}
  steps:
    - call: {headers: {x-fingerprint: order-1}, action: {}}
    - record: {fingerprint: 0bafe22156d2698c143b86040446d366ead863ba600d5c924f3d15c786ef4057}
    - call: {headers: {x-fingerprint: order-1}, body: another, ended: {outcome: replayed}}
    - call: {headers: {x-fingerprint: order-2}, ended: {outcome: mismatch}}

- name: a record from before the user's fingerprint still matches
  wrappers: [middleware]
  serve: {hooks: {fingerprint: "on"}}
  steps:
    - stored: {fingerprint: *plain, payload: *response}
    - call: {headers: {x-fingerprint: order-1}, ended: {outcome: replayed}}

- name: a user decides on storing from status and body
  wrappers: [middleware]
  serve: {hooks: {store: "on"}}
  steps:
    - call: {action: {status: 200, value: '"again"'}, ended: {status: 200}}
    - lease: release
    - call: {action: {status: 503}, ended: {status: 503}}
    - call: {ended: {outcome: replayed, status: 503}}

- name: a user strips a response before it is stored
  wrappers: [middleware]
  serve: {hooks: {strip: "on"}}
  steps:
    - call:
        action: {value: '"a secret"', headers: {x-secret: s}}
        ended: {value: '"a secret"', headers: {x-secret: s}}
    - record: {payload: {text: '"a ******"', attributes: {fields: {not: {contains: secret}}}}}
    - call: {ended: {outcome: replayed, value: '"a ******"', headers: {x-secret: null}}}

- name: a user shapes the bodies of refusals
  wrappers: [middleware]
  serve: {hooks: {refusal: "on"}}
  steps:
    - call: {key: null, ended: {status: 400, value: {json: '{"refused":"key_missing"}'}}}
    - hold
    - call: {ended: {status: 409, headers: {retry-after: "1"}, value: {json: '{"refused":"in_progress"}'}}}

- name: a hook that throws after the handler stores nothing, and leaks nothing
  wrappers: [middleware]
  cases:
    store: {hooks: {store: throw}}
    strip: {hooks: {strip: throw}}
  serve: {hooks: $hooks, running_limit: 1}
  steps:
    - call: {action: {value: '"a secret"'}, ended: {status: 201, value: '"a secret"'}}
    - record: {payload: {text: "", attributes: {not-kept: hook-failed}}}
    - call: {ended: {outcome: not_kept}}
    - call: {key: b, action: {}}

- name: a fingerprint that throws acquires nothing, and leaks nothing
  wrappers: [middleware]
  serve: {hooks: {fingerprint: throw}, running_limit: 1}
  steps:
    - call: {ended: {outcome: failed}}
    - call: {ended: {outcome: failed}}
    - record: absent

- name: a refusal that throws gives the usual problem
  wrappers: [middleware]
  serve: {hooks: {refusal: throw}, running_limit: 1}
  steps:
    - hold
    - call: {ended: {outcome: in_progress}}
    - call: {key: b, action: {}}

- name: a retry may differ in its trailing slash
  wrappers: [middleware]
  each_case: true
  cases:
    added: {first: "/items?a=/", then: "/items/?a=/"}
    removed: {first: /items/, then: /items}
  steps:
    - call: {target: $first, action: {status: 307}, ended: {status: 307}}
    - start: {target: $then}
    - began
    - call: {target: $first, ended: {outcome: in_progress, status: 409}}
    - call: &other-path {target: /other, ended: &reused {outcome: mismatch, status: 422}}
    - open
    - ended: {outcome: ran, status: 201, value: '"k"'}
    - call: {target: $first, ended: {outcome: replayed, status: 201, value: '"k"'}}
    - call: *other-path
    - call: {target: $first, body: "501", ended: *reused}
    - call: {target: "/items//?b", ended: *reused}

- name: a duplicate that hangs up leaves the queue, and never runs
  wrappers: [middleware]
  needs: [see-hang-up]
  each_case: true
  serve: {wait_ms: 60000}
  cases:
    the response is stored: {status: 201, left: complete}
    the lease is released: {status: 429, left: absent}
  steps:
    - start
    - began
    - start: {call: b}
    - waiters: 1
    - cancel: {call: b}
    - waiters: 0
    - open: {status: $status}
    - ended: {status: $status, value: '"k"'}
    - close
    - record: $left

- name: a stream is replayed as a whole
  wrappers: [middleware]
  steps:
    - call: {action: {chunks: [a, b, c]}, ended: {outcome: ran, value: abc}}
    - call: {ended: {outcome: replayed, status: 201, value: abc}}

- name: a response over the limit is sent whole, and is not kept
  wrappers: [middleware]
  each_case: true
  cases:
    at once: {chunks: [$3 MB]}
    as a stream: {chunks: [$1 MB, $1 MB, $1 MB]}
  steps:
    - call: {action: {chunks: $chunks}, ended: {status: 201, value: $3 MB}}
    - call: {ended: {status: 409, problem: {status: 409, code: response_not_kept, response_status: 201}}}

- name: without the store no handler runs
  wrappers: [middleware]
  each_case: true
  client: {timeout_ms: $timeout_ms}
  cases: &refusals
    at the timeout: {code: no_leader, timeout_ms: 1000}
    at once: {code: storage_full, timeout_ms: 600000}
  steps:
    - fault: {op: acquire, do: {answer: $code}, lasts: true}
    - call:
        ended:
          status: 503
          headers: {retry-after: "1"}
          problem: {type: "urn:tenure:problem:store_unreachable", status: 503, code: store_unreachable, outcome: refused}
    - fired: 1

- name: a response that is not recorded in time says so, and is recorded later
  wrappers: [middleware]
  each_case: true
  client: {timeout_ms: $timeout_ms}
  cases: *refusals
  steps:
    - fault: {op: complete, do: {answer: $code}, lasts: true}
    - call: {action: {}, ended: {outcome: not_recorded, status: 201, value: '"k"'}}
    - heal
    - record: complete
    - call: {ended: {outcome: replayed, status: 201, value: '"k"', headers: {idempotency-recorded: null}}}

- name: a handler that has outlasted its heartbeats is recorded
  wrappers: [middleware]
  needs: [outlive-lease]
  serve: {lease_ms: 1500}
  steps:
    - start
    - began
    - fault: {op: extend, do: lose_request, lasts: true}
    - stays: {is: held, ms: 1600}
    - open
    - ended: {outcome: ran, status: 201, value: '"k"'}
    - call: {ended: {outcome: replayed, status: 201, value: '"k"'}}

- name: a record that is no response is not run again
  wrappers: [middleware]
  steps:
    - stored: {payload: {type: application/json, text: '"foreign"'}}
    - call:
        ended:
          status: 500
          problem: {type: "urn:tenure:problem:record_unreadable", status: 500, code: record_unreadable, outcome: refused}
