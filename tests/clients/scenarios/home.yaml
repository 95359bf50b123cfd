# When a client with a region stays at its home node, leaves it, and returns. The leaders are out of its reach.

- name: a complete goes where the table says
  <<: &scripted
    wrappers: [once]
    play: scripted
    each_case: true
    client: {region: eu}
  table: {file: home.json, rows: calls}
  steps:
    - endpoints: &regions {abroad: {region: us, leader: old}, home: {region: eu, leader: old}}
    - route_becomes: home
    - start
    - began
    - fail: {at: home, op: complete, with: $failures}
    - open
    - ended: {outcome: ran}
    - sent: {acquire: [home], complete: $sends}
    - route: [$next]

- name: an extend goes where the table says
  <<: *scripted
  table: {file: home.json, rows: calls}
  steps:
    - endpoints: *regions
    - route_becomes: home
    - fail: {at: home, op: extend, with: $failures}
    - route: $sends
    - route: [$next]

- name: calls go home until it fails
  <<: *scripted
  cases:
    a broken connection: {change: {faults: [{op: acquire, do: cut}]}, sends: [home, abroad]}
    a refusal: {change: {faults: [{op: acquire, code: shutting_down}]}, sends: [home, abroad]}
    a closed port: {change: {state: down}, sends: [abroad]}
  steps:
    - endpoints: *regions
    - route_becomes: home
    - call: {key: first, action: {then: throw}, ended: {outcome: failed}}
    - sent: {acquire: [home], release: [home]}
    - mark
    - nodes: {home: $change}
    # While home names no leader, the client does not return.
    - nodes: {home: {leader: null}}
    - call: {action: {}}
    - sent: {acquire: $sends, complete: [abroad]}
    - route: [abroad]

- name: a request that hangs after a leader change is resent, but home stays home
  <<: *scripted
  steps:
    - endpoints: *regions
    - route_becomes: home
    - start
    - began
    - fail: {at: home, op: complete, with: [{do: hang}]}
    - mark
    - open
    - arrived: {complete: 1}
    - elect: new
    - ended: {outcome: ran}
    - sent: {complete: [home, {any: [home, abroad]}]}
    - took_at_least: 1250
    - route: [home]

- name: a node that is cut off is used again once it names a leader
  <<: *scripted
  steps:
    - endpoints: *regions
    - route_becomes: home
    - fail: {at: home, op: extend, with: [{code: no_leader, leader: null}]}
    - route: [home, abroad]
    - mark
    # By the second search, the first has had its effect.
    - route_stays: {to: abroad, until: {probe at home: 2}}
    - nodes: {home: {leader: old}}
    - route_becomes: home

- name: a node that takes all the time of a call is left
  <<: *scripted
  client: {region: eu, timeout_ms: 1000}
  steps:
    - endpoints: *regions
    - route_becomes: home
    - nodes: {home: {holds: [acquire]}}
    - start: {attempt: mine}
    - unknown_after: acquire
    - start: {call: b, key: next}
    - began: {call: b}
    - sent: {acquire: [home, abroad]}
