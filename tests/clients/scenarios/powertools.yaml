# What only the adapters for AWS Lambda Powertools have.

- name: duplicates under Middy leave the running holder alone
  wrappers: [powertools]
  needs: [middy]
  steps:
    - start: {middy: true}
    - began
    - call: {middy: true, ended: {outcome: in_progress}}
    - call: {middy: true, ended: {outcome: in_progress}}
    - open
    - ended: {outcome: ran}
    - call: {middy: true, ended: {outcome: replayed}}

- name: an error under Middy ends the lease
  wrappers: [powertools]
  needs: [middy]
  cases:
    fresh: {grant: fresh, ending: release}
    took over: {grant: took over, ending: abandon}
  steps:
    - given: $grant
    - call: {middy: true, action: {then: throw}, ended: {outcome: failed}}
    - lease: $ending

- name: two nested functions on one store run once each
  wrappers: [powertools]
  steps:
    - start
    - began
    - open: {value: '"outer"', first: {call: inner, function: g}}
    - began: {call: inner}
    - open: {call: inner, value: '"inner"'}
    - ended: {call: inner, outcome: ran}
    - ended: {outcome: ran}
    - call: {ended: {outcome: replayed, value: '"outer"'}}
    - call: {function: g, ended: {outcome: replayed, value: '"inner"'}}

- name: two parallel functions on one store run once each
  wrappers: [powertools]
  steps:
    - start
    - began
    - start: {call: b, function: g}
    - began: {call: b}
    - open: {value: '"f"'}
    - ended: {outcome: ran}
    - open: {call: b, value: '"g"'}
    - ended: {call: b, outcome: ran}
    - call: {ended: {outcome: replayed, value: '"f"'}}
    - call: {function: g, ended: {outcome: replayed, value: '"g"'}}

- name: an invocation that was taken over on its own store leaves its successor alone
  wrappers: [powertools]
  each: {then: [return, throw]}
  steps:
    - start
    - began
    - advance: 600001
    - start: {call: b}
    - began: {call: b}
    - open: {then: $then, value: '"late"'}
    - ended: {outcome: {not: ran}}
    - open: {call: b}
    - ended: {call: b, outcome: ran}
    - record: {payload: {text: '"k"'}}

- name: another payload is a validation error
  wrappers: [powertools]
  steps:
    - start: {validate: true}
    - began
    - call: {validate: true, amount: 2, ended: {outcome: mismatch}}
    - open
    - ended: {outcome: ran}
    - call: {validate: true, amount: 2, by: other, ended: {outcome: mismatch}}
    - call: {validate: true, by: other, ended: {outcome: replayed}}

- name: after an error in a manual scope an invocation waits for a person
  wrappers: [powertools]
  steps:
    - given: manual
    - call: {action: {then: throw}, ended: {outcome: failed}}
    - advance: 600001
    - call: {by: other, ended: {outcome: in_progress}}
